"""Put the requests of `ec2.balancers` in the place of moto's, for both versions of Elastic Load Balancing."""

import moto.elb.urls as dispatcher

from nomad_testkit.ec2.balancers.classic_api import ClassicRequests
from nomad_testkit.ec2.balancers.current_api import CurrentRequests

vars(dispatcher).update(ELBResponse=ClassicRequests, ELBV2Response=CurrentRequests)
