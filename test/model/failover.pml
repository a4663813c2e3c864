/* Elections, leases, crashes, boots and member changes among three members, and the verdict's promise. */

/* A primary that has not heard of a later view, and the writes that its backups had covered. It is not `up`. */
byte deposed = NONE, deposed_covered;

/* ---- Elections */

#define electors (up & ~bound)
#define may_elect(p) (has(up & voters & members, p) && majority(electors) && (!RECORDS || has_log(p)))

inline end_view() { step_down(); claimed = !RECORDS }

/* The winner's log has the proposed entry, or it does not. The same goes for input. */
inline elect(p) {
  clear(leased, primary); end_view(); primary = p;
  if
  :: proposed != 0 -> committed = proposed; if :: RECORDS -> store_on_majority() :: else fi
  :: true
  fi;
  if :: pending != 0 -> logged = logged | pending; keepers = 0 :: cut = cut | pending fi;
  if :: planted(DROPS_CUT_INPUT) -> keepers = 0 :: else fi;
  pending = 0; proposed = 0
}

/* ---- Two primaries */

/* The other two enter a new view. Its election may follow at any time. */
#define may_depose (OVERLAP && open && majority(electors & ~bit_of(primary)))

inline depose() { deposed = primary; deposed_covered = covered_by_all; clear(up, primary); end_view(); primary = NONE }

#define may_release_late(w) (deposed != NONE && may_transmit(deposed) && has(history[deposed] & deposed_covered & ~released, w))

/* A guest that serves later is checked by `serve`. */
inline release_late(w) { set(released, w); require("late output survives", !serving || has(history[primary], w)) }

/* Both of its backups have left its view, so only a planted error gets it an acknowledgement. */
#define overlap_actions \
  act(may_depose, "depose", primary, depose()) \
  act(deposed != NONE && writes < WRITES, "late write", writes, write(deposed)) \
  act(may_release_late(0), "late release", 0, release_late(0)) \
  act(may_release_late(1), "late release", 1, release_late(1)) \
  act(deposed != NONE && serving && planted(ACKS_OLD_EPOCH), "late epoch", deposed, deposed_covered = history[deposed]) \
  act(deposed != NONE && planted(ACKS_OLD_HEARTBEAT), "late lease", deposed, set(leased, deposed)) \
  act(deposed != NONE, "step down", deposed, set(up, deposed); clear(leased, deposed); deposed = NONE; deposed_covered = 0)

/* A promise not to vote outlasts the lease. */
#define lease_actions(i) \
  act(is_backup(i) && has(up & voters, i), "lease", i, set(leased, primary); bound = bound | bit_of(primary) | bit_of(i)) \
  act(has(leased, i), "expire", i, clear(leased, i)) \
  act(has(bound, i) && (leased == 0 || planted(VOTES_EARLY)), "end promise", i, clear(bound, i)) \
  act(serving && primary == i && may_transmit(i), "transmit", i, require("one transmitter", deposed == NONE || !may_transmit(deposed)))

/* ---- Hosts */

#define has_in_sync_disks(p) has(whole & committed, p)
#define may_boot(p) (!INPUT && successors == 0 && has(up, p) && (RECORDS -> records_allow(p) : has_in_sync_disks(p)))

inline boot() { require("in-sync disks boot", has_in_sync_disks(primary)); guests = bit_of(primary); marked = 0 }

inline crash(i) {
  clear(up, i); clear(guests, i); clear(streamed, i); clear(keepers, i); clear(leased, i);
  if :: primary == i -> end_view(); primary = NONE :: else fi
}

inline restart(i) {
  set(up, i);
  if :: planted(FORGETS_LEASE) -> clear(bound, i) :: else fi
}

/* A change begins when the last one is complete, and the members that stay have the newest note and the log. */
#define is_current(i) ((has_newest_note(i, ALL) || planted(ERASES_NOTE)) && last_entry[i] == committed)
#define may_change(i) (!INPUT && (members & voters & whole) == ALL && i != deposed && leads && \
                       (!RECORDS || is_current((i + 1) % 3) && is_current((i + 2) % 3)))

inline erase(i) {
  clear(voters, i); clear(whole, i); clear(orphans, i); history[i] = 0; disk[i] = 0;
  if :: serving -> abort(i) :: else fi;
  if :: RECORDS -> erase_records(i) :: else fi
}

#define host_actions(i) \
  act(may_elect(i), "elect", i, elect(i)) \
  act(primary == i && !serving && may_serve(i) && leads && (!RECORDS || is_known), "serve", i, serve()) \
  act(primary == i && !serving && may_boot(i) && leads, "boot", i, boot()) \
  act(has(up, i), "crash", i, crash(i)) \
  act(has(members & ~up, i) && i != deposed, "restart", i, restart(i)) \
  act(!has(up, i) && may_change(i), "replace", i, erase(i)) \
  act(is_backup(i) && !has(committed | proposed | awaited, i) && may_change(i), "remove", i, clear(members, i); crash(i); erase(i)) \
  act(!has(members, i) && leads, "add", i, set(members, i)) \
  act(has(up & members & ~voters, i) && bound == 0 && leads && (!RECORDS || has_log(i)), "catch up", i, set(voters, i))

/* ---- The verdict, and what it promises */

#define surely_in_sync (successors & (proposed == 0 || planted(IGNORES_PROPOSAL) -> ALL : proposed))
#define sure_voters ((planted(COUNTS_DEAD_VOTERS) -> ALL : up) & voters & members)
#define tolerates_one (open && sure_voters == ALL && count(surely_in_sync) >= 2)
#define may_continue(p, cold) (may_serve(p) || cold && may_boot(p))

/* No further fault happens. Whoever is elected serves, or hands over to a member that can. */
inline come_back(cold) {
  leased = 0; bound = 0;
  require("a primary is elected", may_elect(0) || may_elect(1) || may_elect(2));
  if :: may_elect(0) -> elect(0) :: may_elect(1) -> elect(1) :: may_elect(2) -> elect(2) fi;
  if :: RECORDS -> exchange_records(0); exchange_records(1); exchange_records(2) :: else fi;
  require("the VM continues", may_continue(0, cold) || may_continue(1, cold) || may_continue(2, cold))
}
