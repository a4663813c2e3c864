/*
 * A guest that outlives its daemon, as src/guest/adoption.ts decides it. Only the search with ADOPTION has any.
 * Its daemon may die after every action. A guest that never served is only the base of a resync, as after a crash.
 */

/* Paused guests, and those with a mark that the log has not outdated: no later primary has committed an in-sync entry or a boot. */
byte orphans, marked;

/* After each action. A resync or a host's death ends an orphan. */
inline follow_marks() {
  if :: serving -> marked = (confirmed -> 0 : marked) | bit_of(primary) :: else fi;
  orphans = orphans & ~guests;
  marked = marked & (guests | orphans)
}

#define may_adopt(i) (primary == i && !serving && leads && has(orphans, i) && (has(marked, i) || planted(ADOPTS_STALE_GUEST)))

/* The primary commits an in-sync entry that names it alone. */
inline adopt(i) { committed = bit_of(i); proposed = 0; set(guests, i) }

#define adoption_actions(i) \
  act(has(up & guests & marked, i), "lose daemon", i, crash(i); set(orphans, i)) \
  act(has(orphans, i), "lose orphan", i, clear(orphans, i)) \
  act(may_adopt(i), "adopt", i, adopt(i))
