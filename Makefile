# What a developer or an operator types. Everything that takes long is kept by the content of what it was
# made from, in $FALCON_CACHE (~/.cache/falcon), so a second run is quick.
SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
# As it was typed: no dollar of it is for make.
SOFTROCE_COMMAND := $(value CMD)
export SOFTROCE_COMMAND
# In bash, SECONDS is a running clock, so the value travels under another name.
unexport SECONDS
chaos: export CHAOS_SECONDS := $(value SECONDS)
fuzz: export FUZZ_SECONDS := $(value SECONDS)
test-long: export RESUME_DIRECTORY := $(value RESUME)
test-long: export LONG_AREA := $(value AREA)
export FALCON_CACHE ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/falcon

.DEFAULT_GOAL := help
.PHONY: help setup build program benches images deb check format reference test-fast test test-long test-softroce softroce sanitize fuzz model demo demo-protect demo-divergence demo-trouble demo-fleet demo-rdma chaos sim bench-fabric bench-log bench-vm bench-services bench-transfer bench-writers bench-bulk bench-size bench-idle clean

help: ## show this list
	@sed -n 's/^\([a-z-]*\):.*## \(.*\)/\1|\2/p' $(MAKEFILE_LIST) | while IFS='|' read -r name text; do printf '  make %-15s %s\n' "$$name" "$$text"; done

setup: ## install Debian packages and npm packages that are missing
	@cluster/setup

build: setup ## compile the native addon, its test programs and all TypeScript
	@cluster/build/addon >/dev/null
	@cluster/build/typescript

# What a cluster runs, without what only tests need.
program: setup
	@cluster/build/addon --alone >/dev/null
	@cluster/build/typescript

benches: setup
	@cluster/build/addon --benches >/dev/null
	@cluster/build/typescript

images: setup ## build the patched QEMU and the guest image
	@cluster/qemu/build >/dev/null
	@cluster/guest/build >/dev/null

check: build ## format, lint, types and layers, in seconds
	@cluster/setup cluster/build/check-packages
	@cluster/build/check

format: setup ## rewrite all sources in the project's format
	@npx --no-install prettier --log-level warn --write .
	@find native test/native test/sim/native -not -path 'native/qemu/*' \( -name '*.h' -o -name '*.cc' -o -name '*.c' \) -print0 | xargs -0 -r clang-format -i --style=file:native/.clang-format

reference: ## regenerate docs/reference from the source
	@cluster/build/typescript
	@node dist/cluster/reference/generate.js

test-fast: build ## the tests that need no guest and no linter, in minutes
	@cluster/setup test/packages
	@cluster/build/run-tests native sim/drills sim/first-seeds golden unit scenario tidy

test: check images ## run all tests but the long ones: TYPES="unit golden" for some of them
	@if [[ -z '$(TYPES)' || ' $(TYPES) ' == *' qemu '* || ' $(TYPES) ' == *' unit '* ]]; then cluster/setup test/packages; fi
	@if [[ -z '$(TYPES)' || ' $(TYPES) ' == *' model '* ]]; then cluster/setup test/model/packages; fi
	@if [[ -z '$(TYPES)' || ' $(TYPES) ' == *' softroce '* ]]; then cluster/setup cluster/softroce/test-packages || echo 'softroce: not all packages; its tests are skipped' >&2; fi
	@if [[ ' $(TYPES) ' == *' kvm '* ]]; then cluster/setup test/packages cluster/softroce/test-packages; fi
	@cluster/build/run-tests $(TYPES)

test-long: check images ## run what takes hours: AREA=disks|lifecycle|network|members|hosts|packaging|demos|simulator|qemu, RESUME=folder that keeps the results
	@[[ -z $$LONG_AREA || $$LONG_AREA == qemu || -d test/long/$$LONG_AREA ]] || { echo "falcon: USAGE: wrong usage: AREA is qemu or one of:" $$(ls test/long) >&2; exit 2; }
	@cluster/setup test/packages cluster/softroce/test-packages
	@if [[ $$LONG_AREA != qemu ]]; then \
	  test/machines/root "$$(cluster/package/build)" >/dev/null; \
	  cluster/build/run-tests $${RESUME_DIRECTORY:+--resume "$$RESUME_DIRECTORY"} "long$${LONG_AREA:+/$$LONG_AREA}"; \
	fi
	@if [[ $${LONG_AREA:-qemu} == qemu ]]; then \
	  cluster/qemu/build --series 10.0 >/dev/null; \
	  FALCON_QEMU_SERIES=10.0 cluster/build/run-tests $${RESUME_DIRECTORY:+--resume "$$RESUME_DIRECTORY"} qemu kvm; \
	fi

test-softroce: build ## run only the tests on soft-RoCE, and skip none
	@cluster/setup cluster/softroce/test-packages
	@FALCON_SOFTROCE=required cluster/build/run-tests softroce

sanitize: setup ## run the native tests with sanitizers: SANITIZERS="address thread"
	@cluster/build/typescript
	@cluster/build/sanitize $(SANITIZERS)

fuzz: setup ## run libFuzzer: TARGETS="frames entries wal rings checkpoints fabric" SECONDS=60 for each
	@cluster/setup cluster/build/fuzz-packages
	@cluster/build/fuzz $(TARGETS)

model: ## check the protocol's model exhaustively with spin: WRITES=1
	@cluster/setup test/model/packages
	@test/model/check $(WRITES)

softroce: ## run CMD='...' on a machine with RDMA devices (soft-RoCE): OUT=folder that it may write
	@cluster/setup cluster/softroce/test-packages
	@cluster/softroce/run $(if $(OUT),--out '$(OUT)') $(if $(SOFTROCE_COMMAND),-- "$$SOFTROCE_COMMAND",--help)

deb: program ## build the Debian package for hosts, with Debian's newest QEMU: prints its path. QEMU's source is put beside it
	@qemu=$$(cluster/qemu/build --newest); deb=$$(cluster/package/build --qemu "$$qemu"); \
	  source=$$(cluster/package/source "$$deb"); echo "distribute it with $$source" >&2; echo "$$deb"

demo: program images ## kill the primary under a client: SEED= IDLE= KILLS= HOSTS= JSON=1
	@cluster/demo/run

demo-protect: program images ## a running libvirt domain is protected, loses its primary, and is handed back: JSON=1
	@cluster/setup cluster/demo/protect-packages
	@node dist/cluster/demo/protect.js

demo-divergence: program images ## flip a bit in a backup's memory under a client: SEED= JSON=1 LOGS=
	@cluster/demo/run divergence

demo-trouble: build images ## bad memory, a slow disk, a hung service, a panic, under a client: SEED= JSON=1 LOGS=
	@cluster/demo/run trouble

demo-fleet: program images ## five hosts with BMCs, three VMs; hosts die one after the other: JSON=1
	@cluster/demo/run fleet

demo-rdma: program images ## a KVM guest with a disk over RDMA loses its primary: RDMA= GUESTS= RELEASE= SLOW= JSON=1 LOGS=
	@cluster/demo/run rdma

chaos: program images ## admin commands, host deaths, gray faults and hogs under PostgreSQL clients: SECONDS= SEED= VM=small BACKUPS= WITNESS=1 LOGS= JSON=1
	@cluster/chaos/run

sim: build ## simulate whole clusters: SEEDS=1000 or SEED=17
	@node dist/test/sim/main.js

bench-fabric: benches ## one-sided writes and commits of each fabric, beside floors: FABRICS="shm tcp verbs"
	@cluster/setup bench/packages cluster/softroce/test-packages
	@node dist/bench/fabric.js

bench-log: benches ## latency and throughput of the log, beside floors
	@node dist/bench/log.js

bench-vm: benches images ## Redis in a VM: alone, with one replica, with three
	@cluster/setup bench/packages
	@node dist/bench/vm.js

bench-services: program images ## six services beside an unprotected guest: SERVICES= LOADS= FABRICS= CPUS= BACKUPS= WITNESS= FSYNC_MS= MEMORY= IDLE= RUNS= KILLS= AGAINST= JSON=1
	@cluster/setup bench/services/packages
	@node dist/bench/services/main.js

bench-transfer: benches images ## state transfer: bytes, pause and what the client notices, beside all dirty pages
	@cluster/setup bench/packages
	@node dist/bench/transfer.js

bench-writers: program images ## the longest wait of a client beside fstrim, mkfs and heavy writers: LOADS= BACKUPS=
	@cluster/setup test/packages
	@node dist/bench/writers.js

bench-bulk: program images ## the rate and CPU cost of an initial sync and of the stream, beside a plain copy
	@cluster/setup test/packages
	@node dist/bench/bulk/main.js

bench-size: program images ## the pause of a checkpoint under KVM, by memory and vCPUs, with ioctl counts
	@cluster/setup test/packages
	@node dist/bench/size.js

bench-idle: program images ## CPU and memory of the daemons of idle VMs: VMS= AGAINST=
	@cluster/setup bench/services/packages
	@node dist/bench/idle.js

clean: ## remove what was built here; the cache stays
	@rm -rf dist build .tap
