/*
 * A cold boot by each host's own records, as src/guest/disk-origin.ts decides it. Only the search with RECORDS changes them.
 * It proves that they select in-sync disks. The other searches boot any in-sync disks, and prove that nothing is lost by that.
 */

/* Each host's note of who served last. Only the order of terms matters, so a term is the number of hosts with an older one. */
byte term[MEMBERS], server[MEMBERS];
/* The last in-sync entry in each host's log; 0: none. */
byte last_entry[MEMBERS] = ALL;
/* The primary has noted itself as the server of its view. */
bool claimed = true;

#define is_older(than, i) (term[i] < term[than])
#define bit_if_newer(than, i) ((term[i] > term[than]) << i)
#define bit_if_same(as, i) ((term[i] == term[as]) << i)
#define has_newest_note(i, among) ((each(|, bit_if_newer, i) & (among)) == 0)
#define holders_of_note(i) each(|, bit_if_same, i)

byte rank[MEMBERS];
inline note(i, its_term, its_server) {
  d_step {
    term[i] = its_term; server[i] = its_server;
    for (host : 0 .. MEMBERS - 1) { rank[host] = each(+, is_older, host) };
    for (host : 0 .. MEMBERS - 1) { term[host] = rank[host]; rank[host] = 0 };
    skip
  }
}

/* An empty host's note is older than any other. */
inline erase_records(i) { term[0]++; term[1]++; term[2]++; note(i, 0, NONE); last_entry[i] = 0 }

#define is_known (claimed && (majority(holders_of_note(primary)) || planted(SERVES_UNNOTED)))

/* The entry of a primary that serves alone is not marked as bootable. */
#define entry_allows(p) (count(last_entry[p]) > 1 && (has(last_entry[p], p) || planted(IGNORES_ENTRY)) && !planted(BOOTS_ONLY_SERVER))
#define records_allow(p) ((has(whole, p) || planted(BOOTS_EMPTY_DISKS)) && (has_newest_note(p, up) || planted(TRUSTS_OWN_NOTE)) && \
                          (server[p] == p || entry_allows(p)))

/* What consensus guarantees of an election's winner. */
#define has_log(p) (last_entry[p] == committed || planted(READS_STALE_LOG))

#define may_learn(i, from) (has(up, i) && has(up, from) && term[from] > term[i])
inline learn(i, from) { note(i, term[from], server[from]) }

/* The members that are up exchange their notes and the log. */
inline exchange_records(i) {
  if :: may_learn(i, (i + 1) % 3) -> learn(i, (i + 1) % 3) :: else fi;
  if :: may_learn(i, (i + 2) % 3) -> learn(i, (i + 2) % 3) :: else fi;
  last_entry[i] = committed
}

/* A commit needs the entry in the logs of the primary and of one more voter. */
#define may_store(i) (i != primary && has(up & voters, i))
inline store_on_majority() {
  last_entry[primary] = committed;
  if
  :: may_store(0) -> last_entry[0] = committed
  :: may_store(1) -> last_entry[1] = committed
  :: may_store(2) -> last_entry[2] = committed
  fi
}

/* In place of the backups' states, a primary may propose any set that names it. */
#define propose_action(entry) act(serving && proposed == 0 && has(entry, primary) && within(entry, members), "propose", entry, propose(entry))

#define record_actions_of(i) \
  act(may_learn(i, (i + 1) % 3), "learn", i, learn(i, (i + 1) % 3)) \
  act(may_learn(i, (i + 2) % 3), "learn", i, learn(i, (i + 2) % 3)) \
  act(has(up, i) && last_entry[i] != committed && leads, "append", i, last_entry[i] = committed) \
  act(is_backup(i) && has(up & ~guests, i), "resync", i, set(guests, i); set(whole, i)) \
  propose_action(bit_of(i)) \
  propose_action(ALL & ~bit_of(i))

#define record_actions \
  record_actions_of(0) \
  record_actions_of(1) \
  record_actions_of(2) \
  propose_action(ALL) \
  act(serving && proposed != 0 && leads, "commit", proposed, commit(); store_on_majority(); open = true) \
  act(!claimed && leads && may_serve(primary), "claim", primary, note(primary, MEMBERS, primary); claimed = true)
