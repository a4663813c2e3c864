/*
 * The rules of Falcon's protocol on top of consensus. docs/internals/model.md says what they leave out.
 * search.pml explores them, and trace.pml checks the simulator's traces against them. Each defines MEMBERS, `each`, `act`,
 * `require`, `planted`, and the parameters WRITES, LEASES, INPUT and BYPASS.
 *
 * The guest makes writes. Each is flushed to a disk extent of its own, starts a disk generation, and produces output.
 * No two guests would make the same write, so a state is a set of writes, and so is a disk. Sets are bit masks.
 * With INPUT the write stands for a client's frame, which the guest takes before its commit, and its output for the acknowledgement.
 * With BYPASS too, that frame enters no log. Its primary may log input again afterwards, and so may the next.
 */
#define NONE MEMBERS
#define ALL ((1 << MEMBERS) - 1)
#define ALL_WRITES ((1 << WRITES) - 1)
#define bit_of(i) (1 << (i))
#define bit_in(set, i) ((set) >> (i) & 1)
#define has(set, i) (bit_in(set, i) != 0)
#define count(set) each(+, bit_in, set)
#define within(part, whole) (((part) & ~(whole)) == 0)

/* Hosts. `up`: it runs, and is in the newest view. An empty host has no `whole` disks, and votes only once it has the log. */
byte up = ALL, members = ALL, voters = ALL, whole = ALL, guests = ALL;
byte history[MEMBERS], disk[MEMBERS];

/* Consensus: the last committed in-sync entry, and one that may follow it (0: none). */
byte primary = 0, committed = ALL, proposed;
/* Who may transmit, and who has promised not to vote while that lasts. */
byte leased, bound;

/* What the primary knows. `confirmed`: its own last proposal is committed. `open`: it has a rule for output. */
mtype = { out, joining, in_sync, leaving, returning };
mtype state[MEMBERS] = out;
byte awaited, streamed, resyncing;
byte incoming[MEMBERS], covered[MEMBERS];
bool serving = true, confirmed, open;

/* What clients have seen, and how many writes were made. */
byte released, writes;
/* With INPUT: it is in the primary's log, committed, or cut by an election. */
byte pending, logged, cut;
/* The passive backups that keep it for their replay, while it is neither in their epoch nor committed. */
byte keepers;
/* With BYPASS: the primary keeps input out of the log now, and has ever done so. */
bool bypasses, checkpoints_only;

#define majority(set) (2 * count((set) & voters & members) > count(members))
#define leads (primary != NONE && majority(up))
#define is_backup(b) (serving && b != primary && has(members, b))
#define is_member(b) (state[b] == in_sync || state[b] == leaving)
#define bit_if_in(s, b) ((state[b] == s) << b)
#define next_set (each(|, bit_if_in, in_sync) | bit_of(primary))
#define successors (up & guests & committed)

inline set(mask, i) { mask = mask | bit_of(i) }
inline clear(mask, i) { mask = mask & ~bit_of(i) }
inline forget(b) { state[b] = out; clear(awaited, b); clear(streamed, b); clear(resyncing, b); incoming[b] = 0; covered[b] = 0 }

/* A loop index. It starts where each loop leaves it, so it adds no states. */
byte host = MEMBERS;
inline reset() { d_step { for (host : 0 .. MEMBERS - 1) { forget(host) }; open = false } }
inline step_down() { reset(); serving = false; confirmed = false; bypasses = false; checkpoints_only = false }

/* ---- Output */

inline write(p) {
  set(history[p], writes); set(disk[p], writes);
  if :: bypasses -> set(cut, writes); checkpoints_only = true :: else -> pending = INPUT << writes fi;
  writes++
}

inline log_again() { bypasses = false; checkpoints_only = checkpoints_only && !planted(FORGETS_BYPASS) }

/* A primary sees only that none of its log waits for a commit. */
#define is_safe(w) (INPUT && !checkpoints_only && (!has(pending, w) || planted(TRUSTS_INPUT)))
#define covered_if_in(set, b) (has(set, b) -> covered[b] : ALL_WRITES)
#define covered_by_all each(&, covered_if_in, awaited)
#define may_transmit(p) (!LEASES || has(leased, p) || planted(IGNORES_LEASE))
#define may_release(w) (serving && open && may_transmit(primary) && has(history[primary] & ~released, w) && \
                        (is_safe(w) || has(covered_by_all, w)))

/* An epoch arrives whole, and is on the backup's disk when it is acknowledged. An active backup gets there by itself. */
inline epoch(b) {
  disk[b] = disk[b] | history[primary] & ~history[b]; history[b] = history[primary]; covered[b] = history[b]; clear(keepers, b)
}

inline keep(b) { set(keepers, b); covered[b] = covered[b] | pending }

#define stream_actions(i) \
  act(is_backup(i) && has(streamed, i) && (covered[i] != history[primary] || has(keepers, i)), "epoch", i, epoch(i)) \
  act(is_backup(i) && has(streamed, i) && !within(pending, covered[i]), "keep", i, keep(i))

#define output_actions \
  act(serving && writes < WRITES && bypasses == BYPASS, "write", writes, write(primary)) \
  act(BYPASS && writes < WRITES && !bypasses, "bypass", primary, bypasses = true) \
  act(bypasses, "log again", primary, log_again()) \
  act(serving && pending != 0 && leads, "log", pending, logged = logged | pending; pending = 0; keepers = 0) \
  act(may_release(0), "release", 0, set(released, 0)) \
  act(may_release(1), "release", 1, set(released, 1))

/* ---- Backups: the transitions of src/backups/backup.ts */

#define may_inherit ((history[primary] & cut) == 0 || planted(INHERITS_AFTER_CUT) || planted(INHERITS_UNLOGGED))
#define can_follow(b) within(history[b], history[primary])

inline inherit(b) {
  state[b] = in_sync; set(awaited, b);
  if :: can_follow(b) -> set(streamed, b) :: else fi
}

/* The backup is at the very epoch from which the primary has continued, so the next one has all that it lacks. */
#define may_resume(b) (can_follow(b) || planted(RESUMES_AHEAD))

inline resume(b) { state[b] = returning; set(streamed, b); epoch(b) }

inline capture(b) {
  set(resyncing, b); clear(streamed, b); incoming[b] = history[primary];
  if
  :: is_member(b)
  :: else ->
    state[b] = joining; covered[b] = history[primary];
    if :: planted(JOINS_UNAWAITED) :: else -> set(awaited, b) fi
  fi
}

/* Only the extents of generations that the two do not share are copied. */
#define changed(b) (planted(KEEPS_OWN_WRITES) -> incoming[b] & ~history[b] : incoming[b] ^ history[b])

inline load(b) {
  disk[b] = disk[b] & ~changed(b) | incoming[b] & changed(b);
  history[b] = incoming[b]; covered[b] = incoming[b]; incoming[b] = 0;
  set(guests, b); set(whole, b); set(streamed, b); clear(resyncing, b); clear(keepers, b);
  if :: planted(JOINS_UNAWAITED) -> set(awaited, b) :: else fi;
  state[b] = (has(awaited, b) -> in_sync : returning)
}

/*
 * A repair needs no log entry, and changes no backup's state. From its checkpoint on, what the old guest says counts no more.
 * The backup covers output once it holds that checkpoint. It loads it when it continues, or takes over.
 */
inline repair(b) {
  set(resyncing, b); incoming[b] = history[primary];
  if :: planted(TRUSTS_REPLACED_MARKS) :: else -> clear(streamed, b) fi
}

inline hold(b) {
  disk[b] = disk[b] & ~changed(b) | incoming[b] & changed(b);
  history[b] = incoming[b]; covered[b] = incoming[b]; incoming[b] = 0;
  set(streamed, b); clear(resyncing, b); clear(keepers, b)
}

/* An active member whose resync is aborted may continue with the guest that it had. */
inline abort(b) {
  if
  :: is_member(b) ->
    if :: has(resyncing & up & guests, b) && can_follow(b) -> set(streamed, b) :: clear(streamed, b) fi;
    clear(resyncing, b); incoming[b] = 0
  :: else -> forget(b)
  fi
}

inline exclude(b) {
  if
  :: has(resyncing, b) -> state[b] = joining
  :: !has(resyncing, b) && has(streamed, b) -> state[b] = returning; clear(awaited, b)
  :: !has(resyncing, b) -> forget(b)
  fi
}

#define may_exclude(b) (planted(NARROWS_EARLY) -> proposed != 0 && !has(proposed, b) : open && proposed == 0 && !has(committed, b))

#define backup_actions(i) \
  act(is_backup(i) && !open && state[i] == out && has(successors, i) && may_inherit, "inherit", i, inherit(i)) \
  act(is_backup(i) && state[i] == out && has(up & guests, i) && may_resume(i), "resume", i, resume(i)) \
  act(is_backup(i) && has(up, i) && leads, "capture", i, capture(i)) \
  act(is_backup(i) && has(up & resyncing, i), "load", i, load(i)) \
  act(is_backup(i) && is_member(i) && open && has(up & guests & ~resyncing, i), "repair", i, repair(i)) \
  act(is_backup(i) && is_member(i) && has(up & guests & resyncing, i), "hold", i, hold(i)) \
  act(is_backup(i) && has(resyncing | streamed, i), "abort", i, abort(i)) \
  act(state[i] == in_sync, "lag", i, state[i] = leaving) \
  act(state[i] == leaving, "recover", i, state[i] = in_sync) \
  act(state[i] == leaving && may_exclude(i), "exclude", i, exclude(i)) \
  act(state[i] == returning && !has(awaited, i), "expect", i, set(awaited, i)) \
  act(state[i] == returning || state[i] == joining && has(awaited, i), "defer", i, clear(awaited, i)) \
  act(state[i] == returning && has(awaited & streamed, i) && within(released, covered[i]), "rejoin", i, state[i] = in_sync)

/* ---- The in-sync set: src/backups/set-entries.ts */

/* After a reset an earlier entry may still be on its way. It takes effect before the new one, or never. */
inline propose(entry) {
  if :: proposed != 0 -> committed = proposed :: true fi;
  proposed = entry; confirmed = false
}

inline commit() { committed = proposed; proposed = 0; confirmed = true }

#define may_open (!open && confirmed && (next_set == committed || planted(OPENS_EARLY)))

/* An unchanged set is proposed to renew its entry. `reset`: the primary begins to serve again within its view. */
#define set_actions \
  act(serving && (proposed == 0 || !open), "propose", next_set, propose(next_set)) \
  act(serving && proposed != 0, "repeat", proposed, skip) \
  act(serving && proposed != 0 && leads, "commit", proposed, commit()) \
  act(may_open, "open", committed, open = true) \
  act(serving, "reset", primary, reset())

/* ---- Serving */

#define may_serve(p) has(successors, p)

/* The guest first takes the committed input that it lacks, and what it keeps. */
#define replayed (logged | has(keepers, primary))
inline serve() {
  disk[primary] = disk[primary] | replayed; history[primary] = history[primary] | replayed; clear(keepers, primary);
  require("output survives", within(released, history[primary]));
  require("disk matches guest", disk[primary] == history[primary]);
  serving = true
}
