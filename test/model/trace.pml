/*
 * Checks traces of src/backups against falcon.pml. Each line on standard input is a name and a number (test/sim/backups-trace.ts).
 * The verifier searches for a run of the model that matches them, and prints `matched N` for the longest prefix that has one.
 *
 * A trace is one primary's view. Write 0 stands for all output that has left, write 1 for output that is held.
 */
#define MEMBERS 7
#define WRITES 2
#define LEASES false
#define INPUT false
#define BYPASS false
#define each(op, f, x) (f(x, 0) op f(x, 1) op f(x, 2) op f(x, 3) op f(x, 4) op f(x, 5) op f(x, 6))
/* Without the parentheses around its name, spin takes a call for a side effect. */
#define act(guard, name, i, effect) :: c_expr { !(strcmp)(lines[now.position].word, name) } && (guard) && number == (i) -> effect
#define require(property, condition) (condition)
#define planted(error) false

#include "falcon.pml"

c_decl {
  struct { char word[16]; int number; } *lines;
  int matched;
}

c_code {
  void print_matched(void) { printf("matched %d\n", matched); }

  void read_lines(void) {
    int length = 0;
    do lines = realloc(lines, ++length * sizeof *lines);
    while (scanf("%15s %d", lines[length - 1].word, &lines[length - 1].number) == 2);
    memset(&lines[length - 1], 0, sizeof *lines);
    atexit(print_matched);
  }
}

int position;
byte number;

inline begin_view() {
  step_down(); primary = number; guests = bit_of(primary); proposed = 0; released = 1;
  history[primary] = ALL_WRITES; disk[primary] = ALL_WRITES
}

/* What the core is told by consensus, the data plane and its peers. `found`: an entry that is not its last proposal. */
#define inputs \
  act(true, "primary", number, begin_view()) \
  act(true, "found", number, committed = number; confirmed = false) \
  act(true, "unlogged", number, cut = number) \
  act(true, "has-guest", number, set(guests, number); history[number] = released) \
  act(true, "no-guest", number, clear(guests, number)) \
  act(true, "covers", number, covered[number] = released) \
  act(true, "lacks", number, covered[number] = 0)

/* The model must release output that only the backups of the code's rule cover. */
inline check_rule() {
  d_step { for (host : 0 .. MEMBERS - 1) { covered[host] = (has(number, host) -> ALL_WRITES : 0) }; skip };
  may_release(1)
}

#define observations \
  act(state[number] == out, "out", number, skip) \
  act(state[number] == joining, "joining", number, skip) \
  act(state[number] == in_sync, "in-sync", number, skip) \
  act(state[number] == leaving, "leaving", number, skip) \
  act(state[number] == returning, "returning", number, skip) \
  act(true, "awaited", awaited, skip) \
  act(true, "resyncing", resyncing, skip) \
  act(true, "rule", number, check_rule())

active proctype replay() {
  c_code { read_lines(); };
  do
  :: atomic {
      c_code { now.number = lines[now.position].number; if (now.position > matched) matched = now.position; };
      /* The code does not trace this step. */
      if :: may_open -> open = true :: true fi;
      if
      act(!serving && may_serve(primary), "serve", primary, serve())
      backup_actions(number)
      set_actions
      inputs
      observations
      fi;
      position++
    }
  od
}
