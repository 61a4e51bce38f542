"""Tag a new resource as its request says; moto ignores TagSpecifications for some kinds, such as DHCP options."""

import re
from http import HTTPStatus
from typing import Any

from moto.ec2.utils import EC2_RESOURCE_TO_PREFIX

from nomad_testkit.ec2.api.parts import Ec2Requests

_PREFIXES = {"natgateway": "nat", "elastic-ip": "eipalloc", "key-pair": "key", "vpc-flow-log": "fl"}
"""Of the kinds that moto names differently."""


class CreatedTags(Ec2Requests):
    """Finds the new resource by its id in the response."""

    def call_action(self) -> Any:
        specifications, asked = list(self._get_param("TagSpecifications", [])), repr(self.params)
        answer = super().call_action()
        for specification in specifications if int(answer[0]) == HTTPStatus.OK else ():
            kind = specification.get("ResourceType")
            prefix = _PREFIXES.get(kind) or EC2_RESOURCE_TO_PREFIX.get(kind)
            new = [one for one in re.findall(rf">({prefix}-[0-9a-f]+)<", str(answer[2])) if one not in asked]
            if new and not self.ec2_backend.tags.get(new[0]):
                tags = {tag["Key"]: tag.get("Value", "") for tag in specification.get("Tags", ())}
                self.ec2_backend.create_tags(new[:1], tags)
        return answer
