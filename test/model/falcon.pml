/*
 * Falcon's protocol on top of consensus, for three members. docs/internals/model.md says what it leaves out.
 *
 * The guest makes writes. Each is flushed to a disk extent of its own, starts a disk generation, and produces output.
 * No two guests would make the same write, so a state is a set of writes, and so is a disk. Sets are bit masks.
 * WRITES bounds their number; crashes, elections and member changes are unbounded.
 * Leases are checked in a run of their own (LEASES). In the others a primary always has one, which allows more.
 * So is input (INPUT): the write stands for a client's frame, which the guest takes before its commit, and its output for the
 * acknowledgement. That run has no member changes and no boots.
 * The actions from `inherit` to `rejoin` are the transitions of src/backups/backup.ts.
 */
#ifndef INPUT
#define INPUT 0
#endif
#define NONE 3
#define ALL 7
#define bit_of(i) (1 << (i))
#define has(set, i) (((set) & bit_of(i)) != 0)
#define count(set) (((set) & 1) + ((set) >> 1 & 1) + ((set) >> 2 & 1))
#define within(part, whole) (((part) & ~(whole)) == 0)

/* Hosts. An empty host has no `whole` disks, and votes only once it has the log. */
byte up = ALL, members = ALL, voters = ALL, whole = ALL, guests = ALL;
byte history[3], disk[3];

/* Consensus: the last committed in-sync entry, and one that may follow it (0: none). */
byte primary = 0, committed = ALL, proposed;
/* Who may transmit, and who has promised not to vote while that lasts. */
byte leased, bound;

/* What the primary knows. `open`: it has committed a set of its own. */
mtype = { out, joining, in_sync, leaving, returning };
mtype state[3] = out;
byte awaited, streamed, resyncing;
byte incoming[3], covered[3];
bool serving = true, open;

/* What clients have seen, and how many writes were made. */
byte released, writes;
/* With INPUT: it is in the primary's log, committed, or cut by an election. */
byte pending, logged, cut;
/* The passive backups that keep it for their replay, while it is neither in their epoch nor committed. */
byte keepers;

#define majority(set) (2 * count((set) & voters & members) > count(members))
#define leads (primary != NONE && majority(up))
#define is_backup(b) (serving && b != primary && has(members, b))
#define is_member(b) (state[b] == in_sync || state[b] == leaving)
#define those(s) ((state[0] == s) | (state[1] == s) << 1 | (state[2] == s) << 2)
#define next_set (those(in_sync) | bit_of(primary))
#define covers(b, write) (!has(awaited, b) || has(covered[b], write))
#define successors (up & guests & committed)
#define heirs (up & whole & committed)

inline set(mask, i) { mask = mask | bit_of(i) }
inline clear(mask, i) { mask = mask & ~bit_of(i) }
inline forget(b) { state[b] = out; clear(awaited, b); clear(streamed, b); clear(resyncing, b); incoming[b] = 0; covered[b] = 0 }
inline step_down() { forget(0); forget(1); forget(2); serving = false; open = false }

/* ---- Output */

inline write() { set(history[primary], writes); set(disk[primary], writes); pending = INPUT << writes; writes++ }

/* A primary sees only that none of its log waits for a commit. */
#ifdef TRUSTS_INPUT
#define is_safe(w) INPUT
#else
#define is_safe(w) (INPUT && !has(pending, w))
#endif
#define may_release(w) (serving && open && (!LEASES || has(leased, primary)) && \
                        has(history[primary] & ~released, w) && (is_safe(w) || covers(0, w) && covers(1, w) && covers(2, w)))

/* An epoch arrives whole, and is on the backup's disk when it is acknowledged. An active backup gets there by itself. */
inline epoch(b) {
  disk[b] = disk[b] | history[primary] & ~history[b]; history[b] = history[primary]; covered[b] = history[b]; clear(keepers, b)
}

inline keep(b) { set(keepers, b); covered[b] = covered[b] | pending }

/* ---- Backups */

#ifdef INHERITS_AFTER_CUT
#define may_inherit true
#else
#define may_inherit ((history[primary] & cut) == 0)
#endif

inline inherit(b) {
  state[b] = in_sync; set(awaited, b);
  if :: within(history[b], history[primary]) -> set(streamed, b) :: else fi
}

/* The backup is at the very epoch from which the primary has continued, so the next one has all that it lacks. */
#ifdef RESUMES_AHEAD
#define may_resume(b) true
#else
#define may_resume(b) within(history[b], history[primary])
#endif

inline resume(b) { state[b] = returning; set(streamed, b); epoch(b) }

inline capture(b) {
  set(resyncing, b); clear(streamed, b); incoming[b] = history[primary];
  if
  :: is_member(b)
  :: else ->
    state[b] = joining; covered[b] = history[primary];
#ifndef JOINS_UNAWAITED
    set(awaited, b)
#endif
  fi
}

/* Only the extents of generations that the two do not share are copied. */
#ifdef KEEPS_OWN_WRITES
#define changed(b) (incoming[b] & ~history[b])
#else
#define changed(b) (incoming[b] ^ history[b])
#endif

inline load(b) {
  disk[b] = disk[b] & ~changed(b) | incoming[b] & changed(b);
  history[b] = incoming[b]; covered[b] = incoming[b]; incoming[b] = 0;
  set(guests, b); set(whole, b); set(streamed, b); clear(resyncing, b); clear(keepers, b);
#ifdef JOINS_UNAWAITED
  set(awaited, b);
#endif
  state[b] = (has(awaited, b) -> in_sync : returning)
}

inline abort(b) {
  if :: is_member(b) -> clear(resyncing, b); clear(streamed, b); incoming[b] = 0 :: else -> forget(b) fi
}

inline exclude(b) {
  if
  :: has(resyncing, b) -> state[b] = joining
  :: !has(resyncing, b) && has(streamed, b) -> state[b] = returning; clear(awaited, b)
  :: !has(resyncing, b) -> forget(b)
  fi
}

#ifdef NARROWS_EARLY
#define may_exclude(b) (proposed != 0 && !has(proposed, b))
#else
#define may_exclude(b) (open && proposed == 0 && !has(committed, b))
#endif

/* ---- Failover */

#define may_elect(p) (has(up & voters & members, p) && majority(up & ~bound))

/* The promises outlast the lease, which only delays an election. */
inline expire() { leased = 0; bound = 0 }

/* The winner's log has the proposed entry, or it does not. The same goes for input. */
inline elect(p) {
  if :: proposed != 0 -> committed = proposed :: true fi;
  if :: pending != 0 -> logged = logged | pending; keepers = 0 :: cut = cut | pending fi;
#ifdef DROPS_CUT_INPUT
  keepers = 0;
#endif
  pending = 0; proposed = 0; step_down(); primary = p
}

/* The guest first takes the committed input that it lacks, and what it keeps. */
#define replayed (logged | has(keepers, primary))
inline serve() {
  disk[primary] = disk[primary] | replayed; history[primary] = history[primary] | replayed; clear(keepers, primary);
  assert(within(released, history[primary]) && disk[primary] == history[primary]); serving = true
}

#define may_serve(p) has(successors, p)
#define may_boot(p) (!INPUT && successors == 0 && has(heirs, p))

inline boot() { guests = bit_of(primary); serve() }

inline crash(i) {
  clear(up, i); clear(guests, i); clear(streamed, i); clear(keepers, i);
  if :: primary == i -> expire(); step_down(); primary = NONE :: else fi
}

inline restart(i) {
  set(up, i);
#ifdef FORGETS_LEASE
  clear(bound, i)
#endif
}

/* A change begins when the last one is complete. */
#define may_change (!INPUT && leads && (members & voters & whole) == ALL)
inline erase(i) { clear(voters, i); clear(whole, i); history[i] = 0; disk[i] = 0; if :: serving -> abort(i) :: else fi }

/* ---- The verdict, and what it promises */

#ifdef IGNORES_PROPOSAL
#define surely_in_sync successors
#else
#define surely_in_sync (successors & (proposed == 0 -> ALL : proposed))
#endif
#define tolerates_one (serving && open && count(up & voters & members) == 3 && count(surely_in_sync) >= 2)

/* No further fault happens. Whoever is elected serves, or hands over to a member that can. */
inline come_back() {
  expire();
  if :: may_elect(0) -> elect(0) :: may_elect(1) -> elect(1) :: may_elect(2) -> elect(2) :: else -> assert(false) fi;
  if
  :: may_serve(0) || cold && may_boot(0) -> elect(0)
  :: may_serve(1) || cold && may_boot(1) -> elect(1)
  :: may_serve(2) || cold && may_boot(2) -> elect(2)
  :: else -> assert(false)
  fi;
  serve();
  /* All runs end in one state, which saves memory. */
  step_down(); primary = NONE; up = 0; guests = 0; whole = 0; committed = 0; released = 0; writes = 0; logged = 0; cut = 0; keepers = 0;
  history[0] = 0; history[1] = 0; history[2] = 0; disk[0] = 0; disk[1] = 0; disk[2] = 0
}

#define act(guard, name, i, effect) :: atomic { guard -> printf(name); printf(" %d\n", i); effect }

#define actions_of(i) \
  act(is_backup(i) && has(streamed, i) && (covered[i] != history[primary] || has(keepers, i)), "epoch", i, epoch(i)) \
  act(is_backup(i) && has(streamed, i) && !within(pending, covered[i]), "keep", i, keep(i)) \
  act(is_backup(i) && !open && state[i] == out && has(successors, i) && may_inherit, "inherit", i, inherit(i)) \
  act(is_backup(i) && state[i] == out && has(up & guests, i) && may_resume(i), "resume", i, resume(i)) \
  act(is_backup(i) && has(up & ~resyncing, i) && leads, "capture", i, capture(i)) \
  act(is_backup(i) && has(up & resyncing, i), "load", i, load(i)) \
  act(is_backup(i) && has(resyncing | streamed, i), "abort", i, abort(i)) \
  act(state[i] == in_sync, "lag", i, state[i] = leaving) \
  act(state[i] == leaving, "recover", i, state[i] = in_sync) \
  act(state[i] == leaving && may_exclude(i), "exclude", i, exclude(i)) \
  act(state[i] == returning && !has(awaited, i), "expect", i, set(awaited, i)) \
  act(!is_member(i) && has(awaited, i), "defer", i, clear(awaited, i)) \
  act(state[i] == returning && has(awaited & streamed, i) && within(released, covered[i]), "rejoin", i, state[i] = in_sync) \
  act(LEASES && is_backup(i) && has(up & voters, i) && leased == 0, "lease", i, \
      set(leased, primary); bound = bit_of(primary) | bit_of(i); assert(count(leased) == 1)) \
  act(may_elect(i), "elect", i, assert(leased == 0); elect(i)) \
  act(has(up, i), "crash", i, crash(i)) \
  act(has(members & ~up, i), "restart", i, restart(i)) \
  act(may_change && !has(up, i), "replace", i, erase(i)) \
  act(may_change && is_backup(i) && !has(committed | proposed | awaited, i), "remove", i, \
      clear(members, i); crash(i); erase(i)) \
  act(leads && !has(members, i), "add", i, set(members, i)) \
  act(leads && has(up & members & ~voters, i) && bound == 0, "catch up", i, set(voters, i)) \
  act(tolerates_one, "lose", i, crash(i); goto promise) \
  act(tolerates_one && !INPUT, "cut all power, and lose", i, crash(0); crash(1); crash(2); up = ALL & ~bit_of(i); cold = true; goto promise)

active proctype cluster() {
  bool cold;
end:
  do
  actions_of(0)
  actions_of(1)
  actions_of(2)
  act(serving && writes < WRITES, "write", writes, write())
  act(serving && leads && pending != 0, "log", pending, logged = logged | pending; pending = 0; keepers = 0)
  act(may_release(0), "release", 0, set(released, 0))
  act(may_release(1), "release", 1, set(released, 1))
  act(serving && proposed == 0 && (!open || next_set != committed), "propose", next_set, proposed = next_set)
  act(serving && leads && proposed != 0, "commit", proposed, committed = proposed; proposed = 0; open = true)
  act(leased != 0, "expire", leased, expire())
  act(leads && !serving && may_serve(primary), "serve", primary, serve())
  act(leads && !serving && may_boot(primary), "boot", primary, boot())
  od;
  atomic { skip; promise: come_back() }
}
