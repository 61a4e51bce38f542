"""Launch templates as AWS describes them."""

from moto.core.responses import ActionResult

from nomad_testkit.ec2.api.parts import Ec2Requests

_MOST = 200
"""AWS's largest page; moto's default is 15, and it has no second page."""


class LaunchTemplateResponses(Ec2Requests):
    """moto's requests about launch templates, corrected."""

    def create_launch_template(self) -> ActionResult:
        # moto adds the template's own tags to those of its instances.
        for_instances = list(self._get_param("LaunchTemplateData.TagSpecifications", []))
        answer = super().create_launch_template()
        template = self.ec2_backend.get_launch_template(answer.result["LaunchTemplate"]["LaunchTemplateId"])
        data = template.default_version().data
        data.pop("TagSpecifications", None)
        data |= {"TagSpecifications": for_instances} if for_instances else {}
        return answer

    def describe_launch_templates(self) -> ActionResult:
        self.params.setdefault("MaxResults", _MOST)
        for template in self.ec2_backend.launch_templates.values():
            template.tags = template.get_tags()  # moto keeps those of the creation
        return super().describe_launch_templates()

    def describe_launch_template_versions(self) -> ActionResult:
        self.params.setdefault("MaxResults", _MOST)
        return super().describe_launch_template_versions()
