/* Explores every order of the actions for three members. The parameters come from the environment, so one verifier does all searches. */
#define MEMBERS 3
#define each(op, f, x) (f(x, 0) op f(x, 1) op f(x, 2))
#define act(guard, name, i, effect) :: (guard) -> printf(name); printf(" %d\n", i); effect
#define planted(error) (PLANTED == error)
#define read_parameter(name) c_code { now.name = getenv(#name) ? atoi(getenv(#name)) : 0; }

/* With PROPERTY only that one counts. Without the parentheses around its name, spin takes a call for a side effect. */
#define is_checked(property) c_expr { !(getenv)("PROPERTY") || !(strcmp)((getenv)("PROPERTY"), property) }
#define require(property, condition) \
  if :: !(condition) && is_checked(property) -> printf("violates: "); printf(property); printf("\n"); assert(false) :: else fi

byte WRITES, LEASES, INPUT, BYPASS, OVERLAP, RECORDS, ADOPTION, SYMMETRY, PLANTED;

#include "falcon.pml"
#include "records.pml"
#include "adoption.pml"
#include "failover.pml"
#include "symmetry.pml"

#define verdict_actions(i) \
  act(tolerates_one, "lose", i, crash(i); goto promise) \
  act(tolerates_one && !INPUT, "cut all power and lose", i, crash(0); crash(1); crash(2); up = ALL & ~bit_of(i); power_cut = true; goto promise)

#define of_all(actions) actions(0) actions(1) actions(2)

/* In each group of actions, `else` keeps the atomic sequence from blocking. */
active proctype cluster() {
  bool power_cut;
  read_parameter(WRITES); read_parameter(LEASES); read_parameter(INPUT); read_parameter(BYPASS); read_parameter(OVERLAP);
  read_parameter(RECORDS); read_parameter(ADOPTION); read_parameter(SYMMETRY); read_parameter(PLANTED);
  do
  :: atomic {
      if
      :: !RECORDS && serving -> if of_all(stream_actions) of_all(backup_actions) set_actions output_actions :: else fi
      :: RECORDS -> if record_actions :: else fi
      :: LEASES -> if of_all(lease_actions) :: else fi
      :: ADOPTION -> if of_all(adoption_actions) :: else fi
      overlap_actions
      of_all(host_actions)
      of_all(verdict_actions)
      fi;
      d_step { if :: ADOPTION -> follow_marks() :: else fi; if :: SYMMETRY -> sort_members() :: else fi; skip }
    }
  od;
  atomic { skip; promise: come_back(power_cut) }
}
