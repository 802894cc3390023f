"""The mutations. When you add a rule that protects data, add the change that would undo it."""

from dataclasses import dataclass


@dataclass(frozen=True, kw_only=True)
class Mutation:
    name: str
    file: str
    old: str
    new: str
    loses: str
    test: str
    """The node ID of one test of the default run, with its parameters."""
    fails_with: str
    """A part of the failure's message. Without it, a mutation that only crashes would count as caught."""

    def applied_to(self, source):
        count = source.count(self.old)
        assert count == 1, f"{self.file} has {self.old!r} {count} times: update {self.name} in {__file__}"
        return source.replace(self.old, self.new)


MUTATIONS = (
    # The site's backup
    Mutation(
        name="one-service-declares-shared-data-disposable",
        file="manager/site/coverage.py",
        old="if all(disposable.covers_path(",
        new="if any(disposable.covers_path(",
        loses="a volume without a backup, of which nothing warns because one of its services can do without it",
        test="tests/unit/manager/test_site.py::test_data_is_disposable_only_if_all_its_services_say_so",
        fails_with="['disposable'] == ['no backup']",
    ),
    Mutation(
        name="the-default-omits-a-projects-directory",
        file="manager/labels/backuppolicy.py",
        old='mount.type == "bind" and not is_project_directory(service, place_of(mount))',
        new='mount.type == "bind"',
        loses="the uploads in a project's directory",
        test="tests/unit/manager/test_default_backups.py::test_the_default_has_the_writable_volumes_and_the_projects_directories",
        fails_with="/home/shop/uploads",
    ),
    Mutation(
        name="a-stop-ignores-the-other-users-of-the-data",
        file="manager/volumes/defaultbackups.py",
        old="return [service, *sharing] if service.stopped_at else sharing",
        new="return [service] if service.stopped_at else []",
        loses="the last writes of a stopped service to a volume that another one backs up",
        test="tests/simulation/system/test_stops.py::test_scenario_with_a_stop[shared_data_is_backed_up_after_each_stopped_user]",
        fails_with="last_row",
    ),
    Mutation(
        name="a-request-skips-the-services-with-a-label",
        file="manager/volumes/backups.py",
        old="if is_selected and site_of_requests is not None:",
        new="if is_default and site_of_requests is not None:",
        loses="the writes since their last scheduled backup, when the user gives the hosts up",
        test="tests/unit/manager/test_default_backups.py::test_a_request_gets_a_new_snapshot_of_all_data[label-running]",
        fails_with="no backup has begun",
    ),
    Mutation(
        name="an-earlier-run-answers-a-request",
        file="manager/volumes/siterequests.py",
        old="return status  # it may have copied",
        new="return replace(status, served_request=site.requested_at)  # it may have copied",
        loses="the writes since that run's copy, although shoal site backup has succeeded",
        test="tests/unit/manager/test_default_backups.py::test_a_run_that_began_before_the_request_does_not_answer_it",
        fails_with="it counts as done",
    ),
    Mutation(
        name="a-stop-accepts-an-earlier-snapshot",
        file="manager/volumes/siterequests.py",
        old="if not slot.error and is_answered and",
        new="if not slot.error and",
        loses="a service's last writes, although shoal stop has succeeded",
        test="tests/unit/manager/test_default_backups.py::test_the_report_has_the_backup_of_a_stop[made-default]",
        fails_with="an earlier snapshot counts",
    ),
    Mutation(
        name="a-container-may-end-during-the-freeze",
        file="worker/volumes/local.py",
        old='states != {user.id: "paused" for user in containers}',
        new='{*states.values()} - {"paused"}',
        loses="a database, whose snapshot has files from before and after its stop",
        test="tests/integration/volumes/test_freeze.py::test_a_container_that_ends_or_wakes_fails_the_pass[exited]",
        fails_with="DID NOT RAISE",
    ),
    Mutation(
        name="a-changed-block-keeps-its-checksum",
        file="worker/volumes/checksums/scan.py",
        old="if old_hashes[at : at + BLOCK.size] == hashed:",
        new="if old_hashes[at : at + 8] == hashed[:8]:",
        loses="the last writes to a large file",
        test=(
            "tests/integration/volumes/test_freeze.py::test_only_the_changed_blocks_of_a_large_file_get_a_new_checksum"
        ),
        fails_with="the copy has an outdated block",
    ),
    Mutation(
        name="failed-data-is-no-fault",
        file="manager/volumes/defaultbackups.py",
        old="failures[name] = status.error",
        new="pass",
        loses="data whose backups fail without an alert",
        test="tests/unit/manager/test_default_backups.py::test_failed_and_overdue_data_is_one_fault",
        fails_with="db.1: no space",
    ),
    Mutation(
        name="retention-goes-on-after-a-failed-check",
        file="manager/volumes/backups.py",
        old="site is not None and site.check_error:",
        new="site is not None and False:",
        loses="the last snapshots from before the damage",
        test="tests/unit/manager/test_default_backups.py::test_no_snapshot_is_removed_after_a_failed_check_of_the_site[labels0]",
        fails_with="== {}",
    ),
    Mutation(
        name="another-failure-clears-the-damage",
        file="manager/volumes/backups.py",
        old="damaged=status.damaged and bool(error)",
        new="damaged=False",
        loses="backups that succeed, and share the damage",
        test="tests/unit/manager/test_default_backups.py::test_damage_lasts_until_a_check_of_the_same_share_passes",
        fails_with="(False, 0)",
    ),
    Mutation(
        name="a-restore-chooses-a-damaged-snapshot",
        file="manager/data/failedbackups.py",
        old="in snapshots if not snapshot.damaged]",
        new="in snapshots]",
        loses="the time of a restore that is known to fail",
        test="tests/unit/manager/test_default_backups.py::test_no_restore_chooses_a_damaged_snapshot",
        fails_with="== []",
    ),
    Mutation(
        name="a-retention-removes-the-other-kind-of-snapshots",
        file="worker/volumes/backups.py",
        old='["default"] if order.is_default else []',
        new="[]",
        loses="the default snapshots, when a label with a retention is added",
        test="tests/integration/volumes/test_backups.py::test_the_sites_retention_removes_only_default_snapshots",
        fails_with="True",
    ),
    Mutation(
        name="a-check-marks-no-snapshot",
        file="worker/volumes/restic.py",
        old="damage.packs = _list_damaged_packs(errors)",
        new="damage.packs = []",
        loses="a restore whose hint names another damaged snapshot",
        test="tests/integration/volumes/test_backups.py::test_a_check_marks_the_snapshots_that_need_a_damaged_file",
        fails_with="[False, True, True]",
    ),
    Mutation(
        name="a-default-backup-fills-the-disk",
        file="worker/volumes/headroom.py",
        old="- MARGIN * min(TIGHT_SHARE * size, TIGHT_BYTES)",
        new="- 0 * size",
        loses="the writes of services whose disk a backup has filled",
        test="tests/integration/volumes/test_backups.py::test_a_default_backup_stays_below_the_alert_of_a_disk[node]",
        fails_with="no space left on device",
    ),
    Mutation(
        name="a-restore-takes-a-checkout-for-the-data",
        file="worker/volumes/restores.py",
        old="if is_known or await",
        new="if True or await",
        loses="the data of a service that starts on the files of a checkout",
        test="tests/integration/volumes/test_backups.py::test_a_directory_is_restored_only_where_there_is_no_data",
        fails_with="DID NOT RAISE",
    ),
    # Edits and commands that are refused by default
    Mutation(
        name="volume-moves-to-a-parent-directory",
        file="manager/data/plan/paths.py",
        old="            _check_shifted(plan, service)",
        new="            pass",
        loses="the rows of a database, which sets up new files beside them",
        test="tests/unit/data/test_paths.py::test_a_volume_with_files_does_not_move_to_a_parent_or_child_directory[/pg-db]",
        fails_with="the files shift",
    ),
    Mutation(
        name="mount-with-files-is-dropped",
        file="manager/data/plan/paths.py",
        old="            _refuse_unmounted(plan, service, earlier, heirs)",
        new="            pass",
        loses="all that a database writes into its container after it has started empty",
        test="tests/unit/data/test_paths.py::test_a_mount_with_files_is_not_dropped[alone]",
        fails_with="the mount is dropped",
    ),
    Mutation(
        name="rename-with-another-image-leaves-an-anonymous-volume",
        file="manager/data/plan/changes.py",
        old=" and not self._leaves_anonymous_volume(mount, earlier):",
        new=":",
        loses="the data of a service that is renamed together with its image",
        test="tests/unit/data/test_placement.py::test_a_renamed_service_does_not_lose_its_anonymous_volume",
        fails_with="it is left behind",
    ),
    Mutation(
        name="rename-leaves-the-volume-of-a-task",
        file="cli/swarm/deploy/translate/anonymous.py",
        old="for old in leaving:",
        new="for old in ():",
        loses="the anonymous volume of a service that docker stack deploy has created",
        test="tests/unit/cli/deploy/test_unknown_volumes.py::test_a_rename_keeps_the_volume_of_the_old_task[/data-labels0-1]",
        fails_with="assert 0 == 1",
    ),
    Mutation(
        name="scaling-starts-a-second-writer",
        file="manager/data/plan/replicas.py",
        old="if plan.request.counts and not is_exempt and",
        new="if False and",
        loses="a database, on whose files shoal scale starts a second server",
        test="tests/unit/data/test_replicas.py::test_scaling_refuses_what_would_be_two_writers[a pinned database]",
        fails_with="assert False == True",
    ),
    Mutation(
        name="scaling-starts-a-service-beside-another-writer",
        file="manager/data/plan/sharing.py",
        old="not (is_fault or self._is_one_owners())",
        new="not self._is_one_owners()",
        loses="a directory to which a second service of the stack begins to write",
        test="tests/unit/data/test_replicas.py::test_scaling_beside_another_writer_needs_declared_sharing[labels0-True-/srv/v]",
        fails_with="assert False == True",
    ),
    Mutation(
        name="replicated-service-returns-empty",
        file="manager/data/plan/lost.py",
        old=" or _describe_lost_members(plan, service, mount, slots)",
        new="",
        loses="the data of a replicated service, whose members form a new cluster without it",
        test="tests/unit/data/test_lost_data.py::test_a_replicated_service_does_not_return_without_any_of_its_volumes",
        fails_with="all members start empty",
    ),
    Mutation(
        name="members-need-no-health-check",
        file="cli/swarm/deploy/checks/members.py",
        old="return check is not None and bool(check.test)",
        new="return True",
        loses="the data of the members that an update stops before a new one has copied it",
        test="tests/unit/cli/deploy/test_members.py::test_new_members_need_a_health_check[new]",
        fails_with="assert False == True",
    ),
    Mutation(
        name="rehearsal-writes-to-a-path-of-its-host",
        file="manager/isolation.py",
        old="replace(mount, read_only=True) if is_shared else mount",
        new="mount",
        loses="the real site's files on storage that the rehearsal's hosts mount at the same path",
        test="tests/unit/manager/test_site.py::test_a_rehearsal_writes_only_to_the_directories_that_it_has_restored",
        fails_with="[] == ['/mnt/nfs']",
    ),
    # Raft and its storage
    Mutation(
        name="raft-commits-an-older-term",
        file="raft/core/leader.py",
        old="log.term_at(index) != self._raft.term or not log.commit_to(index)",
        new="not log.commit_to(index)",
        loses="a committed entry, which a later leader overwrites",
        test="tests/unit/raft/test_paper.py::test_entries_of_older_terms_are_not_committed_by_counting",
        fails_with="assert 3 < 3",
    ),
    Mutation(
        name="raft-votes-for-a-shorter-log",
        file="raft/core/raft.py",
        old="granted = new_enough and free",
        new="granted = free",
        loses="the committed entries that the new leader lacks",
        test="tests/unit/raft/test_paper.py::test_votes_go_to_logs_at_least_as_up_to_date[2-2-False]",
        fails_with="[True] == [False]",
    ),
    Mutation(
        name="raft-log-is-not-synced",
        file="raft/storage/sqlite.py",
        old="PRAGMA synchronous=FULL",
        new="PRAGMA synchronous=NORMAL",
        loses="acknowledged entries and votes, at a power loss",
        test="tests/unit/database/test_synced_commits.py::test_the_raft_log_is_synced",
        fails_with="commits are not synced",
    ),
    Mutation(
        name="raft-accepts-an-older-log",
        file="raft/storage/sqlite.py",
        old="return state.writes < mark.writes",
        new="return False",
        loses="the entries that a member has acknowledged and then forgotten",
        test="tests/unit/raft/test_storage.py::test_a_log_that_was_put_back_to_an_older_state_is_detected",
        fails_with=">.was_rolled_back",
    ),
    # Moves
    Mutation(
        name="move-is-not-flushed",
        file="worker/volumes/jobs.py",
        old="await repeat_after_outage(replica, partial(replica.run_pass, Mode.FINAL))\n        await replica.flush()",
        new="await repeat_after_outage(replica, partial(replica.run_pass, Mode.FINAL))",
        loses="the files of the last pass, if the target loses power",
        test="tests/simulation/system/test_power_loss.py::test_a_power_loss_costs_no_rows[move-copy.installed]",
        fails_with="starts on empty volume",
    ),
    Mutation(
        name="prescan-trusts-files-written-since-the-flush",
        file="worker/volumes/source.py",
        old="prescan_source(stream, settled_before=settled_before)",
        new="prescan_source(stream, settled_before=time.time_ns())",
        loses="writes through a mapping during the initial pass",
        test=(
            "tests/integration/volumes/test_initial_pass.py::"
            "test_a_write_to_a_page_that_was_dirty_during_the_prescan_is_copied"
        ),
        fails_with="the copy lacks a change",
    ),
    Mutation(
        name="pass-skips-changed-attributes",
        file="worker/volumes/checksums/changes.py",
        old="wanted.record() != existing.record()",
        new="not wanted.has_content_of(existing)",
        loses="ACLs and extended attributes that changed after the first pass",
        test=(
            "tests/integration/volumes/test_copies.py::"
            "test_rsync_gets_only_the_changed_paths_and_all_names_of_their_inodes"
        ),
        fails_with="the last pass has missed a change",
    ),
    Mutation(
        name="old-copy-expires-without-a-current-one",
        file="manager/volumes/orders.py",
        old="remove=expired and intact",
        new="remove=expired",
        loses="the last copy of a moved volume",
        test=(
            "tests/simulation/services/test_volume_identity.py::"
            "test_no_copy_expires_or_is_refreshed_while_the_current_one_is_missing"
        ),
        fails_with="Disk(volumes={}",
    ),
    Mutation(
        name="outdated-order-takes-the-current-volume",
        file="worker/volumes/jobs.py",
        old="if record.claim is not None and record.claim.epoch >= order.generation:",
        new="if False:",
        loses="the current volume, after the managers were restored from a backup",
        test="tests/unit/volumes/test_kept_data.py::test_an_outdated_order_does_not_set_the_current_volume_aside",
        fails_with="the current volume counts as an old copy",
    ),
    # Standby copies
    Mutation(
        name="refresh-overwrites-the-complete-side",
        file="worker/volumes/jobs.py",
        old='side = "b" if last is not None and last.side == "a" else "a"',
        new='side = "a"',
        loses="the only standby copy, if the source is lost during a refresh",
        test="tests/simulation/system/test_power_loss.py::test_a_power_loss_costs_no_rows[refresh-copy.received]",
        fails_with="has changed since it was made",
    ),
    Mutation(
        name="refresh-is-not-flushed",
        file="worker/volumes/jobs.py",
        old="await replica.run_pass(Mode.FROZEN)\n            await replica.flush()",
        new="await replica.run_pass(Mode.FROZEN)",
        loses="the standby copy, if its node loses power",
        test="tests/simulation/system/test_power_loss.py::test_a_power_loss_costs_no_rows[refresh-copy.complete]",
        fails_with="has changed since it was made",
    ),
    Mutation(
        name="unwanted-standby-is-deleted",
        file="worker/volumes/copies.py",
        old="complete = self.complete(copy_id) if copy_id.startswith(STANDBY) else None",
        new="complete = None",
        loses="a standby copy that may be the last copy",
        test="tests/unit/volumes/test_kept_data.py::test_a_standby_copy_that_no_order_names_becomes_a_volume",
        fails_with="[] == ['the last rows']",
    ),
    # Failovers and fencing
    Mutation(
        name="failover-ignores-the-lease",
        file="manager/volumes/transfers.py",
        old="is_exclusive(task.labels) and not fencing.is_fenced(task, source, now)",
        new="False",
        loses="the writes that the old task accepts after the failover has reported success",
        test=(
            "tests/simulation/services/test_fenced_failover.py::"
            "test_the_standby_copy_becomes_current_only_after_the_old_task_has_stopped"
        ),
        fails_with="the failover has finished while the old task writes",
    ),
    Mutation(
        name="down-node-counts-as-fenced",
        file="manager/fencing.py",
        old="node.meta.updated_at + FENCED_AFTER_NS",
        new="node.meta.updated_at",
        loses="a database on shared storage, to two writers",
        test=(
            "tests/simulation/services/test_volumes.py::"
            "test_the_successor_of_an_exclusive_task_waits_for_the_end_of_the_lease[nothing]"
        ),
        fails_with="an exclusive slot runs twice",
    ),
    Mutation(
        name="fence-does-not-kill",
        file="worker/engine/runtime/fence.py",
        old="os.kill(pid, signal.SIGKILL)",
        new="pass",
        loses="a database whose old server ignores its stop signal, to two writers",
        test=(
            "tests/unit/runtime/test_fence.py::"
            "test_a_process_that_ignores_its_signal_is_killed_after_the_grace_period[ended]"
        ),
        fails_with="TimeoutExpired",
    ),
    # Backups and restores
    Mutation(
        name="retention-ignores-the-tags",
        file="worker/volumes/restic.py",
        old=', f"--tag={_format_tags(like)}"]',
        new="]",
        loses="the snapshots of other swarms and of earlier volumes",
        test=(
            "tests/integration/volumes/test_backups.py::"
            "test_a_backup_restores_the_volume_and_retention_spares_other_swarms"
        ),
        fails_with="Extra items in the right set",
    ),
    Mutation(
        name="a-failed-check-passes",
        file="worker/volumes/restic.py",
        old='raise Upstream(f"restic check failed: ',
        new='Upstream(f"restic check failed: ',
        loses="the data of a snapshot that was reported as good, but does not restore",
        test="tests/integration/volumes/test_backups.py::test_snapshots_are_removed_only_after_a_check_has_passed[2-2]",
        fails_with="DID NOT RAISE",
    ),
    Mutation(
        name="restore-ignores-the-checksum",
        file="worker/volumes/restores.py",
        old="expected = snapshot.digests.get(name)",
        new="expected = None",
        loses="files, when a damaged snapshot replaces a volume",
        test=(
            "tests/integration/volumes/test_backups.py::"
            "test_a_snapshot_that_differs_from_the_checked_copy_is_not_restored"
        ),
        fails_with="DID NOT RAISE",
    ),
    Mutation(
        name="restore-is-not-flushed",
        file="worker/volumes/restores.py",
        old="await flush(directory)",
        new="pass",
        loses="the restored files, at a power loss",
        test="tests/simulation/system/test_power_loss.py::test_a_power_loss_costs_no_rows[restore]",
        fails_with="the restored volume has lost rows",
    ),
    # Pruning
    Mutation(
        name="prune-takes-an-old-copy",
        file="worker/engine/volumes/pruning.py",
        old=" or OLD_COPY_LABEL in labels",
        new="",
        loses="the writes that only a set-aside copy has",
        test="tests/unit/volumes/test_kept_data.py::test_a_prune_of_all_volumes_keeps_an_old_copy",
        fails_with="['unused', 'data.old'] == ['unused']",
    ),
    # The engine's records
    Mutation(
        name="records-are-not-synced",
        file="worker/engine/database/file.py",
        old="{'FULL' if synced else 'NORMAL'}",
        new="NORMAL",
        loses="the records of new volumes and containers, at a power loss",
        test="tests/unit/database/test_synced_commits.py::test_commits_are_synced_again_after_an_unsynced_write",
        fails_with="commits are not synced",
    ),
    Mutation(
        name="incomplete-records-count-as-whole",
        file="worker/engine/database/records.py",
        old="return self.recovery is None or self.recovery.whole",
        new="return True",
        loses="the anonymous volumes and the layers of containers whose records are lost",
        test="tests/unit/database/test_recovery.py::test_when_copies_are_lost_as_well_nothing_counts_as_known",
        fails_with=">.whole",
    ),
    # The data checks of a deployment
    Mutation(
        name="deploy-accepts-a-renamed-volume",
        file="manager/data/plan/changes.py",
        old="return _Objection(copies.describe_emptiness(plan, old), remedy)",
        new="return None",
        loses="a database's rows, because it starts on an empty volume",
        test="tests/unit/data/test_data_changes.py::test_a_renamed_volume_is_refused_whatever_else_changes[/data-db]",
        fails_with="not enough values to unpack (expected 1, got 0)",
    ),
    Mutation(
        name="deploy-forgets-the-volume-that-was-left",
        file="manager/data/records.py",
        old="dict.fromkeys([earlier.place, *earlier.left])",
        new="dict.fromkeys(earlier.left)",
        loses="the rows since a change of volume, because an older file returns to the outdated one",
        test=(
            "tests/unit/data/test_data_changes.py::"
            "test_an_older_file_does_not_return_to_the_volume_that_the_service_has_left[False-db]"
        ),
        fails_with="not enough values to unpack (expected 1, got 0)",
    ),
    Mutation(
        name="deploy-accepts-a-second-writer",
        file="manager/data/plan/sharing.py",
        old="if is_new or (self._meets and not self._is_granted):",
        new="if self._meets and self._is_granted:",
        loses="the database of a renamed service, to two writers",
        test="tests/unit/data/test_writers.py::test_a_service_that_has_left_the_file_must_not_keep_writing[v-v]",
        fails_with="list index out of range",
    ),
    Mutation(
        name="guarded-replicas-share",
        file="manager/data/plan/replicas.py",
        old="if guarded and not may_share(plan, service):",
        new="if False:",
        loses="a database, to a second server on its files",
        test="tests/unit/data/test_replicas.py::test_a_guarded_volume_gets_no_second_writer[move]",
        fails_with="assert [] == [<RefusalCode",
    ),
    Mutation(
        name="scaling-asks-nothing",
        file="manager/data/plan/admit.py",
        old="        _check_scaling(plan)\n",
        new="",
        loses="the rows that clients write to a second, empty database",
        test="tests/unit/data/test_replicas.py::test_stacks_that_both_have_had_a_volume_may_take_turns_but_not_run_together",
        fails_with="assert []",
    ),
    Mutation(
        name="a-stopped-service-owns-nothing",
        file="manager/data/plan/sharing.py",
        old="stopped = _stopped_owners(plan)",
        new="stopped = {}",
        loses="the database of a service in maintenance, to another stack",
        test="tests/unit/data/test_replicas.py::test_another_stack_does_not_get_the_volume_of_a_service_at_scale_0",
        fails_with="not enough values to unpack",
    ),
    Mutation(
        name="a-recorded-volume-counts-as-prepared",
        file="manager/data/plan/changes.py",
        old="if not is_prepared and earlier.place not in owner.mount.left:",
        new="if False:",
        loses="the rows in an image's volume, when the mount path is corrected",
        test="tests/unit/data/test_paths.py::test_correcting_a_mount_path_does_not_leave_the_rows_in_the_volume_of_the_image[/typo-db]",
        fails_with="not enough values to unpack",
    ),
    Mutation(
        name="a-rollback-returns-to-any-directory",
        file="manager/data/plan/changes.py",
        old="is_rollback and is_path(old) and is_path(new)",
        new="is_rollback and is_path(new)",
        loses="the rows since a volume has replaced a directory",
        test="tests/unit/data/test_paths.py::test_a_rollback_does_not_return_from_a_volume_to_the_directory_that_it_has_replaced",
        fails_with="not enough values to unpack",
    ),
    Mutation(
        name="a-name-identifies-data",
        file="manager/data/origins.py",
        old="return not origin or origins.get(name, origin) == origin",
        new="return True",
        loses="the present data, when a restore installs that of a removed volume",
        test="tests/unit/data/test_origins.py::test_a_restore_defaults_to_a_snapshot_of_the_present_data",
        fails_with="'other' == 'own'",
    ),
    Mutation(
        name="a-failover-takes-any-copy",
        file="manager/volumes/requests.py",
        old="origins.missing_in_standby(view, volume_set)) and not request.allow_empty",
        new="[]) and not request.allow_empty",
        loses="all rows, because the service starts on an empty volume",
        test="tests/unit/data/test_origins.py::test_a_failover_refuses_a_standby_copy_of_other_data[earlier]",
        fails_with="DID NOT RAISE",
    ),
    Mutation(
        name="scaling-back-forgets-data",
        file="manager/data/stranded.py",
        old="return sorted(_lasting_volumes(service))",
        new="return []",
        loses="the rows that a second replica has written, of which nothing tells",
        test="tests/unit/data/test_replicas.py::test_the_volume_of_an_added_replica_is_a_fault_until_it_is_gone",
        fails_with="assert [] == [",
    ),
    Mutation(
        name="one-flag-allows-other-empty-volumes",
        file="manager/data/plan/placement/groups.py",
        old="[[name] for name in emptied] or [list(doubtful)]",
        new="[list(doubtful)]",
        loses="the files of a volume that the flag does not name, because the service starts on an empty copy",
        test="tests/unit/data/test_conflicts.py::test_a_flag_for_one_of_two_empty_volumes_does_not_allow_the_other",
        fails_with="assert [] == ['b']",
    ),
    Mutation(
        name="two-members-start-empty",
        file="manager/data/volumesets.py",
        old="if remaining <= max(serving, 1):",
        new="if remaining:",
        loses="a replicated service's only copy, which two empty members outvote",
        test="tests/unit/data/test_survivors.py::test_no_second_member_starts_empty_too_early[on a new node]",
        fails_with="DID NOT RAISE",
    ),
    Mutation(
        name="a-replacement-starts-on-an-outdated-volume",
        file="worker/exec/adapter.py",
        old="if task.empty_start is not None:",
        new="if False:",
        loses="a survivor's writes, which members with outdated data outvote",
        test="tests/simulation/system/test_replication.py::test_scenario_with_lost_members"
        "[a_member_that_an_adoption_has_given_up_starts_empty_on_its_own_host]",
        fails_with='== ["", "rows of 3"]',
    ),
    Mutation(
        name="a-prune-takes-the-volume-of-a-stopped-service",
        file="worker/engine/volumes/model.py",
        old="return bool(self.services) or (",
        new="return (",
        loses="the data of a service without a label that is stopped or has 0 replicas",
        test="tests/unit/manager/test_suspension.py::test_a_reserved_volume_is_neither_pruned_nor_dangling",
        fails_with="assert not",
    ),
    Mutation(
        name="a-member-takes-the-volume-of-another",
        file="manager/data/volumesets.py",
        old="if volume_set.id not in numbers]",
        new="if volume_set.id]",
        loses="a database whose files several members write to",
        test="tests/unit/data/test_member_sets.py::test_a_slot_never_joins_the_set_of_another_member",
        fails_with="is None",
    ),
    Mutation(
        name="an-outdated-member-starts-alone",
        file="manager/replication/seeds.py",
        old="if not sets or task.slot in current:",
        new="if not sets or task.slot in sets:",
        loses="the writes since a member has last served",
        test="tests/unit/data/test_member_sets.py::test_an_outdated_member_waits_for_a_current_one",
        fails_with="waiting for the start of replica 3",
    ),
    Mutation(
        name="a-scaled-away-member-stays-current",
        file="manager/replication/memberships.py",
        old="elif serving and number not in running:",
        new="elif False:",
        loses="the writes since scaling down, when the service is deployed again",
        test="tests/unit/data/test_member_sets.py::test_a_member_is_outdated_once_others_have_served_without_it",
        fails_with="== {1}",
    ),
)
