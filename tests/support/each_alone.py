"""A plugin of pytest that runs each test in a forked process, with all its fixtures new: `-p each_alone`."""

import gc
import os
import pickle
import tempfile
import traceback

import pytest
from _pytest.runner import runtestprotocol


def pytest_collection_finish() -> None:
    """Load once what takes longer than most tests, and depends on none."""
    import moto.server  # noqa: F401
    from moto.backends import get_backend
    from moto_account import make_client

    from nomad_testkit.hcl.syntax import parse

    parse("")
    for service in ("autoscaling", "ec2", "iam", "s3", "sts"):
        get_backend(service)
        make_client(service)
    gc.freeze()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item) -> bool:
    config = item.config
    vars(config)["_tmp_path_factory"].getbasetemp()  # so that all tests share one, which pytest removes
    item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
    with tempfile.TemporaryFile() as results:
        if (child := os.fork()) == 0:
            try:
                reports = runtestprotocol(item, log=False, nextitem=None)
                pickle.dump(
                    [config.hook.pytest_report_to_serializable(config=config, report=r) for r in reports], results
                )
                results.flush()
            except BaseException:
                traceback.print_exc()
                os._exit(1)
            os._exit(0)
        assert os.waitpid(child, 0)[1] == 0, f"the process of {item.nodeid} has crashed"
        results.seek(0)
        for data in pickle.load(results):
            item.ihook.pytest_runtest_logreport(
                report=config.hook.pytest_report_from_serializable(config=config, data=data)
            )
    item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
    return True
