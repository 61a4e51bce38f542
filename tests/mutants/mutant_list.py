"""Faults that somebody could make by accident, in code whose failure would look like success."""

from mutant import Mutant, test_file

Change = tuple[str, str, str] | tuple[str, str, str, str]
"""The function, the old text, the new text and, if the mutant may survive, the reason."""


FAULTS: dict[tuple[str, str], list[Change]] = {
    # Judges
    ("checks/health.py", "checks_health"): [
        ("_unhealthy", 'if not server["Healthy"] or', 'if not server["Healthy"] and'),
        ("_unhealthy", 'if answer["Healthy"]', "if True"),
        ("_behind", "if leader is None:", "if False:"),
        ("NoFailedMembers.judge_one", 'status != "left"', "True"),
        ("NoFailedMembers.judge_one", "if name not in expected]", "if False]"),
    ],
    ("checks/raft.py", "checks_raft"): [
        ("RaftPeers.judge_one", "len(view.servers) != self.count", "len(view.servers) < self.count"),
        ("RaftPeers.judge_one", "set(answer.value) != expected", "set(answer.value) > expected"),
        ("BootstrapExpectAgrees.judge_one", "view.hosts_missing and not differs", "view.hosts_missing"),
        ("out_of_date", "if not answer.value", "if False"),
        ("split", "and not _leads_itself(view)", ""),
        ("split", "and len(_leading(view)) < 2", ""),
        ("_leads_itself", "named.get(place) != own", "named.get(place)"),
        ("_bootstrap_expect", 'if running["Bootstrap"]', "if False"),
    ],
    ("checks/per_agent.py", "checks_raft"): [("all_of", "if broken:", "if broken and False:")],
    ("checks/service_health.py", "checks_registration checks_services"): [
        ("CheckResult.passes", 'in ("passing", "success")', 'not in ("critical", "failure")'),
        ("ServiceInstance.parse", 'service["Address"] or node["Address"]', 'node["Address"]'),
    ],
    ("checks/registration.py", "checks_registration checks_services"): [
        ("Registered._judge_instances", "if wrong:", "if False:"),
    ],
    ("checks/nodes.py", "checks_registration"): [
        ("_is_ready", '"eligible"', 'node["SchedulingEligibility"]'),
        ("NodesReady._faults", "len(versions) <= 1", "len(versions) <= 2"),
        ("NodesReady._faults", "on_host[host] == 1", "on_host[host] >= 0"),
        ("_servers_with_client", " if answer.value", ""),
        ("_servers_with_client", " if server not in clients", ""),
    ],
    ("cluster/agent_failure.py", "agent_failure"): [
        ("AgentFailure._reason", "root_error(error)", "stable(error)"),
        ("AgentFailure._reason", "status == _OWN_EXIT", "True"),
    ],
    ("deployment/failed_units.py", "failed_units"): [("failed_units", "shown for shown, _", "raw for _, raw")],
    ("errors.py", "wait"): [("wrapped_errors", "link.__suppress_context__", "True")],
    ("cluster/matching.py", "checks_names"): [
        ("HostIndex._find", "named_after, by_address, by_name)", "named_after, by_name, by_address)"),
        ("HostIndex.current", "agent.live, has_id", "True, has_id"),
    ],
    ("cluster/check.py", "checks_vacuous"): [("Check._look", "and is_empty(observed)", "and False")],
    ("checks/services.py", "checks_services"): [
        ("ServiceResolves._faults", "set(view.addresses) - known", "set()"),
        ("ServiceGone._faults", 'view.dns_code not in ("NXDOMAIN", "")', 'view.dns_code == "NOERROR"'),
    ],
    ("checks/units.py", "checks_units"): [
        ("UnitsActive.judge", "if state.failed:", "if False:"),
        ("_unsteady", "state.restarts > before", "state.restarts < before"),
        ("_unsteady", "state.active_seconds < STEADY_SECONDS", "False"),
        ("_observe", "_restarts[host] = before | {state.unit: state.restarts for state in states}", "pass"),
    ],
    ("checks/placement.py", "checks_scheduling"): [("why_not_placed", 'if evaluation.status == "failed"', "if False")],
    ("checks/job_state.py", "checks_system_jobs"): [
        ("left_out", "is_fault = has_peer or", "is_fault = False or"),
        ("counted", "or newest.node_id in in_use", "or True"),
    ],
    ("checks/drivers.py", "checks_system_jobs"): [("SameDrivers.observe", "host.instance.image_id", '""')],
    ("checks/causes.py", "checks_causes"): [("_explained", "job.original_id != job.id", "False")],
    ("agents/clients/structs.py", "checks_zero_values"): [("_decoded", "shape() if value is None else value", "value")],
    ("checks/own_instances.py", "own_instances"): [
        ("OwnInstances.among", "ids is None or one.allocation in ids", "True"),
        ("OwnInstances._is_lost", "not is_given_up or ", ""),
        ("OwnInstances.objection", "if instance.is_in_consul:", "if False:"),
    ],
    ("checks/service_jobs.py", "own_instances"): [
        ("ServiceJob.objections", "standing in (_Standing.HELD_BACK, _Standing.SURVIVOR)", "True"),
        ("ServiceJob.objections", "self.job.history.is_failure_news", "False"),
        ("ServiceJob._of_registered", "len(instance.checks) < declared or ", ""),
        ("ServiceJob._of_canaries", 'found < state["DesiredCanaries"]', "False"),
        ("ServiceJob.read", "job.history.listed is None", "False"),
    ],
    ("cluster/freshness.py", "own_instances"): [
        ("Freshness.seconds_left_of", "allocation.created < own.index", "False"),
        ("Freshness.seconds_left_by_others", " and effect_at <= own.requested_at", ""),
        ("Freshness._last_effect", "min(log.acted_at(), self._question.began)", "log.acted_at()"),
        ("Freshness._effect_of", "verb.progress is Progress.UNDER_WAY", "False"),
    ],
    ("plugin/xdist_turns.py", "xdist_turns"): [("Turns.take", "if has_changed:", "if False:")],
    ("runs/grant.py", "grant"): [("_record", " | os.O_NOFOLLOW", "")],
    ("jobs/job.py", "kept_ids"): [
        ("_register_new", "only_new=True", "only_new=False"),
    ],
    ("jobs/crashes.py", "crashes"): [
        ("CrashWatch._crashes", "is_first and self.is_disturbed()", "self.is_disturbed()"),
        ("CrashWatch._crashes", "self.may_crash is False", "False"),
        ("CrashWatch._crashes", "(is_first and run.was_killed)", "run.was_killed"),
        ("CrashWatch._as_young", "born = max(born, self.block_began)", "pass"),
        ("CrashWatch.look", "if is_first and can_wait_until_end:", "if is_first:"),
    ],
    ("jobs/watched_runs.py", "crashes"): [("WatchedRuns.of", "isinstance(self._state, _Starting)", "False")],
    ("jobs/task_runs.py", "crashes"): [
        ("Task.has_crashed", "run.seconds >= self.min_healthy_time", "run.seconds >= 5"),
        ("tasks_of", 'allocation["NodeID"] if', '"" if'),
    ],
    ("jobs/recovery.py", "crashes"): [
        ("Recovery._is_hopeless", "is_loop or ", ""),
        ("Recovery._is_hopeless", "is_given_up or ", ""),
        ("Recovery._is_hopeless", " or now > self.give_up_at", ""),
        ("Recovery.look", "self._young.ripe_at(math.inf) <= now", "True"),
        ("Recovery.look", "has_crashed_again or ", ""),
    ],
    ("amis/sources.py", "sources"): [
        ("SourceImages._is_for_source", "return name in names or", "return True or"),
        ("SourceImages._is_for_source", "if lookup == Lookup(names=(name,)):", "if False:"),
    ],
    ("ec2/api/held_lookups.py", "sources"): [("HeldLookups.hold", "command.has_launched", "False")],
    ("amis/cached_releases.py", "cached_releases"): [
        ("CachedReleases._agent", "_was_never_released(name, version)", "False")
    ],
    ("nightly/review/mistyped.py", "cli_review::test_a_fault_of_the_branch_replaces_the_last_verdict"): [
        ("is_mistyped", "if any(", "if False and any("),
        ("is_mistyped", "except TestkitError:\n        return False", "except TestkitError:\n        return True"),
    ],
    ("results/accepted_file.py", "accepted_file"): [
        ("place_for_new", "folder.exists() or ", ""),
        ("place_for_new", ' or is_named("--fixed-strings", NAME)', ""),
    ],
    ("jobs/job.py", "updates"): [
        ("Job._as_new_version", "if suffix:", "if False:"),
        ("Job._stored", "submission_of(stored) != submission_of(self.spec)", "False"),
    ],
    ("jobs/copies.py", "updates"): [("_isolate_services", "name in own or ", "")],
    ("jobs/stopping.py", "kept_ids"): [("Stop._is_own", "and submission_of(current) == submission", "")],
    # The frame of the checks, and their arguments
    ("cluster/check.py", "checks_frame checks_require checks_unseen"): [
        ("Check.verdict", 'tuple(getattr(cluster, "missing_hosts", ()))', "()"),
        ("Check.verdict", "missing and isinstance(verdict, Ok | Pending)", "missing and isinstance(verdict, Pending)"),
        (
            "_Rounds.probe",
            "self._ask(list(self._failing))\n        if not self._failing:",
            "self._ask(list(self._failing))\n        else:",
        ),
    ],
    ("cluster/check.py", "checks_unseen"): [
        ("require", "if not rounds.any_has_passed:", "if False:"),
        ("observed_or_not", "is_shared(cluster) and (", "("),
        (
            "Check.verdict",
            "missing and isinstance(verdict, Ok | Pending)",
            "missing and not isinstance(verdict, Broken)",
        ),
    ],
    ("provision/existing/left_jobs.py", "left_jobs"): [("_described", ".alive:", ".alive is None:")],
    ("faults/fault.py", "faults_connected"): [("checked_hosts", "cluster.require_faults_allowed()", "pass")],
    ("targets/connected/credentials.py", "connected_credentials"): [
        ("Gate.admit", ' or request.method != "GET"', ""),
        ("Gate._token", " and not objection(self._current(), self._agent, token)", ""),
    ],
    ("targets/connected/identity.py", "connected_credentials"): [("difference", 'matches("keys") is False or', "")],
    ("targets/connected/writes.py", "connected_writes"): [
        ("WritePolicy._job_objection", "namespace != self._source.connection.namespace", "False"),
    ],
    ("cli/check.py", "cli_check"): [("_counted", "not isinstance(one.verdict, NotLookedAt) and", "")],
    ("cluster/answers.py", "checks_frame checks_require"): [
        ("ask_every", "if not hosts:", "if False:"),
        ("ask_every", "if errors:", "if len(errors) == len(hosts):"),
    ],
    ("cluster/check_arguments.py", "checks_frame"): [
        ("_wrong_field", "and not value and field.default != value", "and False"),
    ],
    ("settings/type_hints.py", "checks_frame"): [("fits", " and not isinstance(value, bool)", "")],
    ("checks/advertised.py", "checks_advertised"): [
        ("_wrong_addresses", "address != place.private_ip", 'address == "127.0.0.1"'),
        ("_differing", "len(values) > 1", "len(values) > 2"),
        ("AdvertisedAddresses.judge", "if not claims:", "if False:"),
    ],
    ("agents/clients/session.py", "clients_agents"): [
        ("AgentClient._check_read", '"true") != "true"', '"true") == "0"')
    ],
    # Refused before anything is made
    ("provision/tag_in_use.py", "tag_in_use"): [
        ("", '"stopping", "stopped")', ")"),
        ("others_bearing", " != run_id:", ":"),
    ],
    ("plugin/overrides.py", "overrides::test_a_value_that_ignores_an_option_is_told"): [
        ("ignored_options", "startswith(_FOR_THIS_RUN)", 'startswith("option")'),
        ("_of_example", "example.folder.resolve() != asked.resolve()", "False"),
        ("_of_cluster", "len(hosts) != size", "len(hosts) < size"),
    ],
    ("faults/journal.py", "faults_recovery faults_undone"): [
        ("FaultJournal.undone", "if not self._kinds:", "if False:"),
        ("FaultJournal._open", "self._lock.try_acquire()", "pass"),
    ],
    # What is made
    ("modules/security_group_rules.py", "modules_clusters"): [
        ("inbound_rules", '"FromPort": port.number', '"FromPort": 0'),
        ("fit_rule_quota", 'last["ToPort"] + 1', 'last["ToPort"] + 2'),
        ("ConsulClientPorts.ports", ', Port("udp", self.serf_lan_port, "Consul Serf LAN")', ","),
    ],
    ("provision/modules/auto_scaling_group.py", "modules_clusters"): [
        ("_Maker.__init__", "for tag in module.tags}, **own}", "for tag in module.tags}}"),
        ("_Maker.metadata_options", "self.module.metadata_http_tokens", '""'),
        ("_Maker.inbound", "(*module.allowed_inbound_security_group_ids, group)", "(group,)"),
    ],
    ("provision/modules/plan.py", "deploy_plan"): [("plan", "*inbound_cidrs", "")],
    ("provision/apply.py", "deploy_plan"): [("key_pair_step", "RUN_TAG: run_id, ", "")],
    ("provision/apply.py", "deploy_sweep::test_every_throttled_call_is_made_again"): [
        ("_apply", "if not_yet or is_throttled(error):", "if not_yet:")
    ],
    ("provision/apply.py", "deploy_sweep::test_a_template_that_no_wait_helps_is_refused_at_once"): [
        ("_apply", "and part in said", "")
    ],
    ("provision/apply.py", "deploy_sweep::test_a_refused_step_is_named_and_journaled"): [
        ("", "journal.record(creates.kind, creates.name, step=step.name, at=begun)", "pass")
    ],
    ("provision/modules/survey.py", "deploy_survey"): [
        ("_Survey.check_root_volume", "group.module.root_volume_size < least", "group.module.root_volume_size > least"),
        ("_Survey.security_groups", "!= network.vpc_id", "is None"),
    ],
    # What is destroyed
    ("sweep/destroy.py", "deploy_over_http::test_what_is_in_use_for_minutes_is_deleted_afterwards"): [
        ("_Sweep.attempt", "is_in_use(error)", "False")
    ],
    ("sweep/destroy.py", "deploy_sweep::test_suspends_a_group_before_its_instances_end"): [
        ("_Sweep.destroy_all", 'self.attempt(f"suspending {group}", suspend)', "True")
    ],
    ("sweep/destroy.py", "deploy_sweep::test_one_protected_instance_does_not_save_the_others"): [
        ("_Sweep.terminate", "if len(instances) > 1:", "if False:")
    ],
    ("sweep/destroy.py", "deploy_sweep::test_applies_and_sweeps_everything"): [
        ("_Sweep.forget", "self.journal.destroyed(resource.kind, resource.id)", "pass")
    ],
    ("sweep/destroy.py", "ec2_least_policy::test_a_whole_run_needs_exactly_this_policy"): [
        ("_Sweep.destroy_all", "partial(self.deletions.unlink, resource, security_groups)", "lambda: None")
    ],
    ("sweep/destroy.py", "deploy_sweep::test_goes_on_after_a_refusal_and_reports_it"): [
        ("_Sweep.prove", "if left or not proved:", "if False:")
    ],
    (
        "sweep/lost_runs.py",
        (
            "deploy_leaks::test_finds_by_tag_in_every_region_and_destroys_that_alone "
            "deploy_leaks::test_a_run_is_as_old_as_the_first_of_what_is_left "
            "deploy_leaks::test_a_security_group_alone_is_as_old_as_the_day_in_the_runs_id "
            "deploy_leaks::test_a_run_lives_until_the_last_time_that_its_tags_tell "
            "deploy_leaks::test_a_tag_that_names_no_run_is_left_alone"
        ),
    ): [
        ("find_lost", "_RUN_ID.fullmatch", "_RUN_ID.match"),
        ("find_lost", "expires = max(", "expires = min("),
        ("_end_of_day", "+ timedelta(days=1)", ""),
    ],
    ("runs/journal.py", "journal"): [
        (
            "Journal._write",
            "os.fsync(descriptor)",
            "pass",
            "only a machine that loses power shows it: the kernel keeps what a dead process has written",
        ),
        ("Journal._write", 'line = b"\\n" + line', "pass"),
        ("Journal.entries", 'event["id"] in (entry.id, entry.name)', 'event["id"] == entry.id'),
        ("Journal.left", "if not entry.destroyed", "if entry.id and not entry.destroyed"),
    ],
    (
        "deployment/teardown.py",
        (
            "lifecycle::test_it_is_lent_and_then_destroyed "
            "lifecycle::test_what_fails_is_destroyed_though_it_was_to_be_left_up "
            "lifecycle::test_the_runs_of_killed_processes_are_forgotten "
            "lifecycle::test_when_the_time_is_up_the_user_is_interrupted_and_all_is_destroyed"
        ),
    ): [
        ("new_run", "None if expired.is_set() else settings.keep", "settings.keep"),
        ("_finish", "first is None and", ""),
        ("forget_dead", 'description.get("kept") or', ""),
        ("destroy", "run.forget()", "pass"),
    ],
    # Secrets
    ("cluster/secrets.py", "run_secrets"): [
        ("Secret.__repr__", "repr(HIDDEN)", "str.__repr__(self)"),
        ("RunSecrets.__post_init__", "if name not in _PUBLIC", "if name in _PUBLIC"),
        ("RunSecrets.for_host", "{CONSUL_MANAGEMENT} if consul_server else set()", "{CONSUL_MANAGEMENT}"),
    ],
    ("redaction/known.py", "known_secrets"): [
        ("KnownSecrets.hide", "if len(value) >= _SHORTENED", "if False"),
        ("_hide_beginnings", "dots or (end - begin >= _BARE and alone)", "dots"),
        ("_hide_beginnings", "dots or (end - begin >= _BARE and alone)", "dots or end - begin >= _BARE"),
        ("_hide_beginnings", "if dots is not None:  # pytest", "if False:  # pytest"),
    ],
    ("redaction/names.py", "corpus"): [
        ("is_secret_name", "(squeezed, shorter, ", "(squeezed, "),
        ("_is_value", "if spaced and _is_prose(name, word, after):", "if False:"),
        ("_is_value", "if _is_code(name, value, spaced=spaced):", "if False:"),
        ("hide_named_values", "text = _PAIR.sub(_pair, text)", "pass"),
    ],
    ("redaction/private_keys.py", "private_keys"): [
        ("_is_of_key", "if _LONG.search(line):", "if False:"),
        ("_Hiding.take", "self._reach_back(sep, line, end)", "self._lines.append((sep, line))"),
    ],
    ("files/private.py", "private"): [
        ("owner_only", "os.fchmod(descriptor, 0o600)", "pass"),
        ("create_private", '"xb"', '"wb"'),
        ("replace_private", "part.unlink(missing_ok=True)", "pass"),
    ],
    # The embedded EC2
    ("ec2/imds/server.py", "ec2_metadata"): [
        ("TokenMint.remaining", "owner != instance_id or", ""),
        ("_MetadataHandler.do_PUT", '"X-Forwarded-For" in self.headers', "False"),
        ("_MetadataHandler.do_GET", "elif view.token_required:", "elif False:"),
        ("_MetadataHandler.do_PUT", "socket.IP_TTL, view.hop_limit", "socket.IP_TTL, 64"),
    ],
    ("ec2/imds/metadata.py", "ec2_metadata"): [
        ("Metadata._metadata", 'if instance.metadata_options.instance_metadata_tags == "enabled":', "if True:")
    ],
    ("ec2/vpc/security_groups.py", "ec2_security_groups"): [
        ("conditions", "(0, _LAST_PORT)", "(1, _LAST_PORT)"),
        ("_base", "policy drop;", "policy accept;"),
    ],
    ("ec2/api/security_groups.py", "ec2_security_groups"): [("check_rule", "not 0 <= first <=", "not 1 <= first <=")],
    ("ec2/api/authorization.py", "ec2_authorization"): [
        ("require_allowed", '("permissions boundary", principal.boundary)', '("permissions boundary", None)'),
        ("Authorizer._assume", "if not any(caller in trust for caller in callers):", "if False:"),
    ],
    ("ec2/api/policies.py", "ec2_policies"): [
        ("meets_condition", "return optional or", "return True or"),
        ("meets_condition", ' and qualifier != "ForAnyValue"', ""),
    ],
    ("ec2/api/signatures.py", "ec2_signatures"): [
        ("RequestSignature.verify", 'if unsigned or "host"', 'if "host"'),
        ("RequestSignature.verify", "key.expiration <= now", "False"),
        ("RequestSignature._verify_body", 'self.service == "s3" and', ""),
    ],
    ("ec2/api/principals.py", "ec2_signatures::test_an_inactive_key_is_refused"): [
        ("Principals.find", 'key is None or key.status != "Active"', "key is None")
    ],
    ("ec2/machines/trust.py", "ec2_images"): [("distrust", "_cut(root, name, certificate)", "pass")],
    ("ec2/machines/image_root.py", "ec2_image_root"): [
        (
            "ImageRoot._made",
            "return open_in_root(root, str(path), flags)\n        with",
            "return os.open(path, flags, dir_fd=root)\n        with",
        ),
        ("ImageRoot.write", "kind not in (None, stat.S_IFREG)", "False"),
        ("ImageRoot.start", "open_in_root(root, name,", "os.open(self._folder / name,"),
    ],
    ("ec2/machines/isolation.py", "ec2_isolation"): [("IdPool.take", "number * IDS", "number")],
    ("ec2/machines/devices.py", "ec2_devices"): [
        ("_program", "value=_TYPE_CHARACTER", "value=1"),
        ("_program", "offset=2 + len(one) // 8", "offset=2"),
    ],
    # Scripts on the hosts
    ("modules/host_scripts/host_aws_api.py", "host_aws_api"): [
        ("expected_servers", "tags.get(tag[0]) != tag[1]", "tag[0] not in tags"),
        ("AwsApi._failure", "or code in THROTTLED", ""),
        ("AwsApi._pages", "if not token:", "if True:"),
    ],
    ("modules/host_scripts/host_metadata.py", "host_metadata"): [("Metadata._get", "answer.status == 401", "False")],
    ("modules/host_scripts/host_commons.py", "host_commons"): [
        ("wait_until", "interval = min(longest, interval * 1.5)", "pass")
    ],
    ("modules/host_scripts/wait_for_consul.py", "host_wait_for_consul"): [
        ("nomad_leader", "answer.text != '\"\"'", "True")
    ],
    ("modules/host_scripts/run_consul.py", "run_scripts"): [
        ("render_config", '"bootstrap_expect"] = bootstrap_expect', '"bootstrap_expect"] = 1'),
        ("_acl", '"deny"', '"allow"'),
    ],
    # Waiting, xdist workers, jobs, writes, history
    ("wait.py", "wait"): [
        ("Deadline.child", "min(self.at, self.clock() + seconds)", "self.clock() + seconds"),
        ("_ask", "if not error.is_transient:", "if False:"),
        ("wait_until", "if isinstance(answer, Broken):", "if isinstance(answer, Broken) and final:"),
    ],
    ("targets/aws/errors.py", "deploy_sweep::test_an_api_that_never_answers_does_not_keep_a_sweep_for_ever"): [
        ("as_probe", "deadline.passed or not may_retry", "not may_retry")
    ],
    ("interrupts.py", "closed_terminal"): [("termination_raises", "_TERMINATING", "(signal.SIGTERM,)")],
    ("safe_signals.py", "safe_signals"): [
        ("_is_waiting", 'frame.f_locals.get("gotit") is False', "True"),
        ("_is_finalizer", "in _RESPONSE_MODULES", "in ()"),
    ],
    ("plugin/xdist_hooks.py", "topologies::test_groups_of_the_users_own_stay"): [
        ("pytest_collection_finish", "channel.send(groups)", "pass")
    ],
    ("plugin/xdist_cluster.py", "xdist_workers"): [("_inherit", "run is None or settings.keep", "run is None")],
    ("plugin/xdist_workers.py", "xdist_workers"): [
        ("WorkerGroup._find", "if resource.result() != result:", "if False:"),
        ("WorkerGroup._await_the_last", 'last.acquire("the other workers to end")', "pass"),
    ],
    ("wait.py", "jobs"): [("pending_on", "if not when(error):", "if False:")],
    ("jobs/stopping.py", "jobs"): [
        ("Stop._ended", "not in ENDED", 'not in (*ENDED, "pending")'),
    ],
    ("faults/workload.py", "workload"): [
        ("Register._look", "number < self.acknowledged", "number > self.acknowledged"),
        ("Register.verify", "if not self.writes:", "if False:"),
        ("Workload.await_writes", "writes + 2", "writes + 1"),
    ],
    ("faults/repairs.py", "faults_undone"): [
        ("Repairs.run", "self._left.pop()", "self._left.pop(0)"),
        ("Repairs.run", "self._left = failed", "self._left = []"),
        ("Repairs.plan", "journal.undone(key)", "pass"),
    ],
    ("faults/fault.py", "faults_undone"): [("Fault.__enter__", "raise_left(self.repairs.run(), error)", "pass")],
    (
        "faults/linearizability/check.py",
        (
            "linearizability::test_a_sequence_without_a_fault_proves_nothing "
            "linearizability::test_what_is_undecided_is_no_success"
        ),
    ): [
        ("_nothing", "if faults_due and not done", "if False"),
        ("check_kv", 'found.verdict != "ok"', 'found.verdict == "illegal"'),
    ],
    # The gate
    ("results/verdict.py", "verdict"): [
        ("Verdict.is_releasable", " and not self.missing", ""),
        ("_is_whole", "part in results", "True"),
        ("_less_judged", " or one.id not in judged", ""),
        ("_is_expected_again", "earlier.kind in _EXPECTED_AGAIN", "False"),
    ],
    ("results/acceptances.py", "verdict"): [
        ("Matcher._matches", "if result.is_fatal:", "if False:"),
        ("Accepted.is_expired", "< today", "<= today"),
    ],
    ("results/acceptances.py", "new_groups"): [
        ("Matcher._matches", "for value in result.values_on_base", "for value in ()"),
        ("Matcher._inherited", "one.is_inherited", "True"),
    ],
    ("plugin/baseline_hooks.py", "new_groups"): [
        ("peers_of_new_groups", "[group, *names.get(group, ())]", "[group]"),
        ("peers_of_new_groups", "set(one.roles) == own", "one.roles"),
    ],
    ("baseline/comparison.py", "baseline_comparison"): [("_of_group", "differences += of_some", "pass")],
    ("baseline/renaming.py", "baseline_comparison"): [
        ("renamed_units", "new.definitions[other] == definition", "True")
    ],
    ("baseline/views/network.py", "cloud_grants"): [
        ("compare_ports", "is_inbound and _is_world(peer)", "False"),
        ("_open_for", "max(wider)", "min(wider)"),
        ("_denied", "reversed(entries)", "entries"),
    ],
    ("baseline/views/permissions.py", "cloud_grants"): [
        ("_by_requests", "bool(items)", "bool(lost)"),
        (
            "_requests",
            "in _contexts(statement, address_in)",
            "in ()",
            "rules find the same losses; tests/releases pins the words",
        ),
        ("compare_roles", "{**old, **of_aws}", "old"),
        ("_name_at_aws", '":iam::aws:policy/" in arn', "arn"),
    ],
    ("onboarding/obstacles/jobs.py", "cli_init_values"): [
        ("check_jobs", "if unset:", "if False:"),
        ("check_jobs", "if absent and not settings.job_placeholders:", "if False:"),
        ("check_acls", "settings.bootstrap_acls or ", "True or "),
    ],
    ("baseline/views/rules.py", "cloud_grants"): [
        ("Role.not_proven_in", " and _is_covered(both, other._limits)", ""),
        ("Role.not_proven_in", "for one in denials if", "for one in () if"),
    ],
    ("baseline/views/conditions.py", "cloud_grants"): [
        ("implies", "not all(map(_is_understood, [*given, wanted]))", "False"),
        ("_around", "(-0.001, 0.001)", "()"),
    ],
    ("baseline/views/alignment.py", "rendered"): [
        ("_after_moves", "if count <= added[type_]", "if False"),
        ("_after_moves", "if count <= added[type_]", "if True"),
        ("aligned", "_with_names_of(now[name], before[partner])", "before[partner]"),
    ],
    ("provision/terraform/rendered/generated.py", "rendered"): [
        ("Generated.general", "self._literals_and_values", "()"),
    ],
    ("baseline/views/comparison.py", "cloud_grants"): [("_of_group", "None, True, why", "None, False, why")],
    ("baseline/views/file_losses.py", "own_files"): [("_successor", "not _IN_PATH.fullmatch(path)", "True")],
    ("baseline/views/settings.py", "own_files"): [("merged_settings", "value != in_force", "False")],
    ("provision/terraform/changes/plan_verdict.py", "plan_verdict"): [
        ("_fatal_losses", "< _USUAL_SERVERS", "< 0"),
        ("renewals", "issuperset", "intersection"),
    ],
    ("provision/terraform/rendered/attributes.py", "rendered"): [
        ("Attributes._masked", "word in self._public", "True")
    ],
    ("nightly/revisions/last_good.py", "cli_upgrade"): [
        ("_without", "not is_expected", "True"),
        ("_from_git", "in_tags or ", ""),
    ],
    ("nightly/culprit/of_hunks.py", "culprit_hunks"): [("HunkSearch.run", "needs.with_needed(some)", "some")],
    ("checks/probe_tasks.py", "probe_replacements"): [("task_state", "len(failed) > 1", "False")],
    ("jobs/probes.py", "probe_jobs"): [("submit", "if containers and", "if False and")],
    ("ec2/api/image_stand_in.py", "ec2_stand_in"): [("StandInResponses._looked_up", "not by_id and ", "")],
    ("nightly/night.py", "cli_examples"): [("Night.passed", "all(", "any(")],
    ("nightly/revisions/store.py", "cli_examples"): [
        ("Store._of_row", "results=results, commit=commit", 'results="", commit=""')
    ],
    ("nightly/steps.py", "cli_examples"): [("_preflight", "first.results.append", "print")],
    ("results/accepted_file.py", "cli_examples"): [("acceptances_in", "one.example == example", "True")],
    ("provision/terraform/config/dependencies.py", "terraform_copy"): [("_direct", "if module.parent:", "if False:")],
    ("provision/terraform/guards/preflight.py", "terraform_copy"): [("_real_states", "not values.embedded", "False")],
    ("onboarding/repository/var_files.py", "cli_init_inputs"): [
        ("choose_var_files", " if not is_ignored(file)", ""),
        ("choose_var_files", "== Environment.UNKNOWN", "!= Environment.SMALL"),
    ],
    ("nightly/revisions/last_good.py", "cli_gate"): [("_baseline", "if ami.results", "if False")],
    ("nightly/mode.py", "cli_gate"): [("Mode._take_turn", "bool(settings.ami or settings.amis)", "True")],
    ("nightly/night.py", "cli_review"): [("Night.is_releasable", "not self.first.request.may_release", "False")],
    ("nightly/review/inputs.py", "cli_review"): [
        ("Change.since", "accepted <= set(new.acceptances)", "True"),
        ("Change.touches", "configuration_of(example_name) in self.parts", "bool(self.parts)"),
    ],
    ("nightly/revisions/versions.py", "cli_review"): [("tested_version", " and one.fingerprint == fingerprint", "")],
    ("nightly/review/mode.py", "cli_review"): [
        ("ReviewMode.keep", "ami.ami_id not in needed", "False"),
    ],
    ("nightly/review/mode.py", "cli_review::test_a_failed_build_of_the_base_hides_no_loss"): [
        ("ReviewMode._test_base", "review.version is None", "False"),
        ("ReviewMode._untested_base", "[gap]", "[]"),
    ],
    ("nightly/review/mode.py", "cli_review::test_a_review_keeps_the_nights_files_and_a_refused_one_changes_nothing"): [
        ("ReviewMode.begin", "may_write = False", "may_write = True"),
    ],
    ("nightly/review/mode.py", "cli_review::test_an_untested_base_excuses_no_failed_rollout"): [
        ("ReviewMode.attribute", "= of_base.gap", '= ""')
    ],
    ("nightly/review/mode.py", "cli_review::test_a_failed_rollout_is_tried_once_on_the_base_with_its_own_files"): [
        ("ReviewMode.attribute", ", *values", ""),
        ("ReviewMode._base_rollout", "self._check_out(start.commit)", "Path.cwd()"),
    ],
    ("nightly/review/mode.py", "cli_review::test_a_rollout_of_the_base_that_did_not_begin_is_tried_again"): [
        ("ReviewMode._base_rollout", "if rollout.is_final:", "if True:")
    ],
    ("nightly/review/base_rollouts.py", "cli_review::test_a_base_that_takes_another_route_may_fail_too"): [
        ("BaseRollouts._file", "example, route]", "example]"),
        ("BaseRollout.of", "if not left_out:", "if True:"),
    ],
    ("nightly/review/base_night.py", "cli_review::test_the_steps_of_the_base_are_shown"): [
        ("run_task", "partial(show_sent, screen)", "screen.output")
    ],
    ("provision/terraform/changes/routes.py", "routes"): [("renew_templates", " if group.address in route", "")],
    ("provision/terraform/changes/new_servers.py", "new_servers"): [
        ("NewServers.look", " if witness in alive", ""),
        ("NewServers.look", " if host not in new", ""),
        ("NewServers.first_outsider", "not has_forerunner", "True"),
        ("_errors_about", "one.at >= launched and ", ""),
    ],
    ("scenarios/rollout/rehearsal.py", "operations_losses"): [("Baseline.verify", "on_failure is None", "True")],
    ("suite/test_rollout.py", "operations_rollout_suite"): [("_failures_in", "in errors", "in errors[:1]")],
    ("nightly/review/rule.py", "review_inputs::test_a_script_that_was_not_read_may_name_any_document"): [
        ("Rule.parts_with", " or self._has_unread_scripts", "")
    ],
    ("nightly/review/reverts.py", "cli_review::test_reverting_what_made_the_nights_red_needs_no_acceptance"): [
        ("only_undoes", "not edits <=", "False and"),
    ],
    ("nightly/verdict.py", "cli_review::test_a_branch_cannot_deselect_a_test"): [("_deselected", "in lost", "in ()")],
    ("nightly/verdict.py", "cli_review::test_a_branch_that_repairs_its_base_needs_one_acceptance"): [
        ("judge_example", "follows=gaps", "follows=()"),
    ],
    ("nightly/review/merge_base.py", "cli_review"): [("merge_base", '== "true"', '== ""')],
    ("nightly/review/rule.py", "review_inputs"): [
        ("Rule.parts_with", "TEMPLATE in readers or ", ""),
        ("Rule.parts_with", " or self._scripts.names(name)", ""),
    ],
    ("nightly/session/child.py", "live_screen"): [("_has_exited", "process.wait(_POLL_SECONDS)", "process.wait()")],
    ("nightly/output/screen.py", "live_screen"): [
        ("Screen._write", "redact(text)", "text"),
        ("Screen.begin_log", "file.absolute()", "file"),
        ("LiveTests.__call__", "if self.awaits_plan:", "if False:"),
    ],
    ("plugin/baseline_hooks.py", "live_screen"): [("acceptances_of", "request_of(config).inherited", "{}")],
    ("baseline/settings/of_agents.py", "lost_settings"): [("AgentSettings._fate", "was_set and is_unset", "False")],
    ("baseline/settings/of_units.py", "lost_settings"): [("_Unit._fate", "return missing", "return None")],
    ("baseline/settings/of_files.py", "own_files"): [("FileSettings._fate", "if not value:", "if False:")],
    ("baseline/views/job_services.py", "job_changes"): [("lost_services", "services & before", "set()")],
    ("scenarios/balancers/verdicts.py", "way_in"): [("Trial.conclude", " or self._has_passed(self._name):", ":")],
    ("scenarios/rollout/next_hosts.py", "next_hosts"): [("_judge", " or host.source.stuck_on", "")],
    ("nightly/output/changes.py", "change_lines"): [("_thing_of", "return one.section, one.key", 'return "", ""')],
    ("report/screen.py", "every_item"): [("_change_lines", "if rest := len(changes) - len(shown):", "if rest := 0:")],
    ("nightly/output/objections.py", "every_item"): [("_with_other_items", "if not items <= told and", "if False and")],
    ("nightly/output/caveats.py", "closing"): [("caveats_of", "key_of(one) in known", "bool(known)")],
    ("baseline/known_findings.py", "known_findings"): [
        ("Findings.covering", "if all(keys)", "if any(keys)"),
        ("Findings.covering", 'other.values[key].severity == "error"', "False"),
        ("Newcomers.bring", 'finding.severity == "warning" and all', "all"),
        ("Newcomers.bring", 'finding.severity == "warning" and not', "not"),
    ],
    ("scenarios/jobs/rounds.py", "job_selection"): [
        ("require_judged", "event.file in edited and", "False and"),
        ("require_judged", "min_judged is not None and", "min_judged and"),
        ("run_chosen", "if left and", "if False and"),
        ("_crowded_out", " and needs(job, missing)", " and False"),
    ],
    ("scenarios/jobs/selection.py", "job_selection"): [
        ("concerned", "checksums.items() ^ earlier", "checksums.items() - earlier"),
        ("concerned", "return list(jobs)", "pass"),
    ],
    ("scenarios/jobs/misfits.py", "job_misfits"): [("judge_fit", "if impossible:", "if True:")],
    ("jobs/declaring.py", "declaring"): [
        ("declare", "(*taken, demand)", "(demand,)"),
        ("_serves", "needs_several and", "False and"),
    ],
    ("nightly/output/folding.py", "folding"): [
        ("_edits_behind", "if not own:", "if False:"),
        ("_is_about", " and closes(loss.items, subject.protocol, subject.port)", ""),
        ("_lost_host_behind", "tests.issubset(of_reboots)", "True"),
    ],
    ("nightly/output/other_edits.py", "other_edits"): [("is_accounted_for", "return all(", "return any(")],
    ("baseline/losses.py", "closing"): [("is_removal", " and not is_exposure", "")],
    ("baseline/partners.py", "partners"): [("partners_of", "    pair(has_address)\n", "")],
    ("provision/terraform/config/roles.py", "terraform_sizes"): [
        ("role_in", "if kinds - {SERVER} and", "if False and")
    ],
    ("nightly/watch.py", "watch"): [
        ("_signature", "status.st_ctime_ns", "0"),
        ("Watch._all_changes", "self._moves() - self._reflog", "()"),
    ],
    ("nightly/review/reach.py", "watch"): [
        ("Reach.add", "self.add_link(file)", "pass"),
        ("Reach.add", "found.update(self._absolute_places(file, is_named))", "pass"),
    ],
    ("nightly/session/workers.py", "cli_nightly::test_a_project_that_could_tell_the_difference_gets_one_cluster"): [
        ("why_no_second_cluster", "why_one_cluster(*example.planned) or ", "")
    ],
    ("nightly/review/same_inputs.py", "cli_review::test_a_suite_with_the_same_inputs_has_the_bases_result"): [
        ("reusable_tests", "if why_one_cluster(*example.planned)", "if False"),
        ("spare_suites", "if not why_one_cluster(*example.planned):", "if True:"),
    ],
    ("provision/terraform/shared_providers.py", "shared_providers"): [
        ("Installed.fits", "not self.asked and configuration", "configuration"),
        ("Installed.fits", " or not own.has_hashes", " or True"),
    ],
    ("nightly/validation.py", "validation_meanwhile"): [("validated_meanwhile", "        validation.result()\n", "")],
    ("nightly/review/red_reviews.py", "cli_review::test_any_other_review_after_a_red_one_runs"): [
        ("RedReviews.before_acceptances", ") < set(", ") <= set("),
        ("_has_judged_everything", "ROLLOUT.name and test.bad", "ROLLOUT.name and False"),
        ("RedReviews._file", ", base.amis, of_base]", "]"),
    ],
    ("nightly/review/rule.py", "cli_review::test_a_suite_with_the_same_inputs_has_the_bases_result"): [
        ("Rule.is_only_a_job", " and not self._beyond_jobs.enters(name)", "")
    ],
    ("files/git/edited_lines.py", "change_lines"): [("published_lines", " if line.file not in secret", "")],
    ("scenarios/glance.py", "host_news"): [("Glance.__call__", "if compare(old, new).losses:", "if False:")],
    ("baseline/host_news.py", "host_news"): [("_reaches_hosts", "not _AROUND_HOSTS.match", "_HOSTS.match")],
    ("nightly/culprit/symptom.py", "culprit_inquiry"): [("keys_of", "one.kind in _BY_VALUE", "False")],
    ("scenarios/jobs/outages.py", "job_outages"): [("_why_uncovered", "in watch.drains", "in ()")],
    ("report/history/series.py", "history"): [
        ("_figures", "if run.outcome == NOT_READY:", "if False:"),
    ],
}
"""By the file and the tests that have to notice."""

MUTANTS = tuple(
    Mutant(file, function, old, new, tuple(map(test_file, tests.split())), "".join(reason))
    for (file, tests), changes in FAULTS.items()
    for function, old, new, *reason in changes
)
