"""Find the tags of one resource directly: moto searches all tags of the account for each resource that it describes."""

from moto.ec2.utils import EC2_PREFIX_TO_RESOURCE, get_prefix

from nomad_testkit.ec2.api.parts import Ec2Part


class ResourceTags(Ec2Part):
    """Leaves all other filters, and patterns of ids, to moto."""

    def describe_tags(self, filters: dict[str, list[str]] | None = None) -> list[dict[str, str]]:
        match filters:
            case {"resource-id": [resource_id], **others} if not others and resource_id in self.tags:
                kind = EC2_PREFIX_TO_RESOURCE.get(get_prefix(resource_id), "")
                return [
                    {"resource_id": resource_id, "key": key, "value": value, "resource_type": kind}
                    for key, value in self.tags[resource_id].items()
                ]
        found: list[dict[str, str]] = super().describe_tags(filters)
        return found
