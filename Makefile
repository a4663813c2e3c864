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
override FALCON_CACHE := $(if $(filter /%,$(FALCON_CACHE)),,$(CURDIR)/)$(FALCON_CACHE)
export PATH := $(CURDIR)/build/node/bin:$(PATH):/usr/sbin:/sbin

# It checks the machine, installs packages, and builds the parts that it is given on all cores.
PREPARE := cluster/build/prepare
RUNTIME := cluster/runtime-packages
FOR_DEMO := typescript addon demo
FOR_BENCH := typescript release demo $(RUNTIME) bench/packages
FOR_FAST_TESTS := typescript native-tests $(RUNTIME) test/packages test/model/packages cluster/qemu/packages
FOR_TESTS := $(FOR_FAST_TESTS) tests cluster/demo/libvirt-packages
TYPES_WITH_GUESTS := $(filter-out golden% native% scenario% sim% tidy% unit%,$(or $(TYPES),all))

.NOTPARALLEL:
.DEFAULT_GOAL := help
.PHONY: help test-deployment setup build program release benches images deb check format reference test-fast test test-long test-softroce softroce sanitize fuzz model demo demo-protect demo-divergence demo-trouble demo-fleet demo-rdma chaos sim bench-fabric bench-log bench-native bench-services bench-transfer bench-writers bench-backup bench-backup-link bench-bulk bench-size bench-stalls bench-scrub bench-idle clean

help: ## show this list
	@sed -n 's/^\([a-z-]*\):.*## \(.*\)/\1|\2/p' $(MAKEFILE_LIST) | while IFS='|' read -r name text; do printf '  make %-15s %s\n' "$$name" "$$text"; done

setup: ## install the Debian packages, Node.js and npm packages that build and run Falcon
	@$(PREPARE) cluster/packages $(RUNTIME) cluster/{guest,hosts,qemu}/packages

build: ## compile the native addon, its test programs and all TypeScript
	@$(PREPARE) typescript native-tests

program: ## compile only what a cluster runs
	@$(PREPARE) typescript addon

release: ## as program, with the full optimisation of packages and benchmarks
	@$(PREPARE) typescript release

benches:
	@$(PREPARE) typescript benches

images: ## build the patched QEMU and the guest image
	@$(PREPARE) images $(RUNTIME)

check: ## format, lint, types, layers, links and the protocol's model
	@$(PREPARE) typescript cluster/packages test/native/packages tools/lint/packages test/model/packages
	@tools/lint/check

format: ## rewrite all sources in the project's format
	@$(PREPARE) tools/lint/packages
	@npx --no-install prettier --log-level warn --write .
	@find native test/native test/sim/native -not -path 'native/qemu/*' \( -name '*.h' -o -name '*.cc' -o -name '*.c' \) -print0 | xargs -0 -r clang-format -i --style=file:native/.clang-format

reference: ## regenerate docs/reference from the source
	@$(PREPARE) typescript
	@node dist/tools/reference/generate.js

test-fast: ## the tests that need no guest and no root
	@$(PREPARE) $(FOR_FAST_TESTS)
	@cluster/build/run-tests native sim/drills sim/faults golden unit scenario tidy

test: ## run all tests but the long ones: TYPES="unit golden" for some of them, JOBS= files at once
	@$(PREPARE) $(if $(TYPES_WITH_GUESTS),$(FOR_TESTS),$(FOR_FAST_TESTS))
	@cluster/build/run-tests $(TYPES)

test-deployment: ## run README's deployment on three packaged hosts, which are containers
	@$(PREPARE) $(FOR_TESTS) package test/deployment/packages test/machines/packages test/hardware/packages
	@cluster/build/run-tests deployment

test-long: ## run what takes hours: AREA=disks|lifecycle|network|members|hosts|packaging|demos|simulator|qemu|intel, RESUME=folder that keeps the results
	@[[ -z $$LONG_AREA || -d test/long/$$LONG_AREA ]] || { echo "falcon: USAGE: wrong usage: AREA is one of:" $$(basename -a test/long/*/) >&2; exit 2; }
	@$(PREPARE) $(FOR_TESTS) $(if $(filter qemu intel simulator network,$(LONG_AREA)),,package) test/long/packages test/intel/packages cluster/qemu/spice-packages
	@[[ $$LONG_AREA =~ ^(qemu|intel|simulator|network)$$ ]] || test/machines/root "$$(cluster/package/build)" >/dev/null
	@if [[ $${LONG_AREA:-qemu} =~ ^(qemu|intel)$$ ]]; then for series in 7.2 10.0; do cluster/qemu/build --series $$series >/dev/null; done; fi
	@if [[ $${LONG_AREA:-intel} == intel ]]; then test/intel/run --prepare; fi
	@cluster/build/run-tests $${RESUME_DIRECTORY:+--resume "$$RESUME_DIRECTORY"} "long$${LONG_AREA:+/$$LONG_AREA}"
	@if [[ $${LONG_AREA:-qemu} == qemu ]]; then \
	  FALCON_QEMU_SERIES=10.0 cluster/build/run-tests $${RESUME_DIRECTORY:+--resume "$$RESUME_DIRECTORY/10.0"} qemu kvm long/qemu; \
	fi
	@if [[ $${LONG_AREA:-intel} == intel ]]; then \
	  if [[ $$(cluster/qemu/build) == "$$(cluster/qemu/build --series 7.2)" ]]; then other=10.0; else other=7.2; fi; \
	  FALCON_QEMU_SERIES=$$other cluster/build/run-tests $${RESUME_DIRECTORY:+--resume "$$RESUME_DIRECTORY/$$other"} long/intel; \
	fi

test-softroce: ## run only the tests on soft-RoCE, and skip none
	@$(PREPARE) typescript native-tests cluster/softroce/test-packages
	@cluster/build/run-tests long/members/verbs

sanitize: ## run the native tests with sanitizers: SANITIZERS="address thread"
	@$(PREPARE) typescript cluster/packages test/native/packages
	@cluster/build/sanitize $(SANITIZERS)

fuzz: ## run libFuzzer: TARGETS="frames entries wal rings checkpoints fabric handshake" SECONDS=60 for each
	@$(PREPARE) cluster/packages test/native/packages cluster/build/fuzz-packages
	@cluster/build/fuzz $(TARGETS)

model: ## check the protocol's model exhaustively with spin: WRITES=1
	@cluster/setup test/model/packages
	@test/model/check $(WRITES)

softroce: ## run CMD='...' on a machine with RDMA devices (soft-RoCE): OUT=folder that it may write
	@cluster/setup cluster/softroce/test-packages
	@cluster/softroce/run $(if $(OUT),--out '$(OUT)') $(if $(SOFTROCE_COMMAND),-- "$$SOFTROCE_COMMAND",--help)

deb: ## build the packages for hosts, with Debian's newest QEMUs: prints the path of the .deb. The RPM and QEMU's source are put beside it
	@$(PREPARE) typescript release package deb
	@cluster/package/all

demo: ## kill the primary under a client: SEED= IDLE= KILLS= HOSTS= JSON=1
	@$(PREPARE) $(FOR_DEMO)
	@cluster/demo/run

demo-protect: ## a running libvirt domain is protected, loses its primary, and is handed back: JSON=1
	@$(PREPARE) $(FOR_DEMO) $(RUNTIME) cluster/demo/protect-packages
	@node dist/cluster/demo/protect.js

demo-divergence: ## flip a bit in a backup's memory under a client: SEED= JSON=1 LOGS=
	@$(PREPARE) $(FOR_DEMO)
	@cluster/demo/run divergence

demo-trouble: ## bad memory, a slow disk, a hung service, a panic, under a client: SEED= JSON=1 LOGS=
	@$(PREPARE) typescript native-tests demo
	@cluster/demo/run trouble

demo-fleet: ## five hosts with BMCs, three VMs; hosts die one after the other: JSON=1
	@$(PREPARE) typescript release demo package
	@cluster/demo/run fleet

demo-rdma: ## a KVM guest with a disk over RDMA loses its primary: RDMA= GUESTS= RELEASE= SLOW= JSON=1 LOGS=
	@$(PREPARE) $(FOR_DEMO)
	@cluster/demo/run rdma

chaos: ## admin commands, host deaths and reboots, gray faults and hogs under PostgreSQL clients: SECONDS= SEED= VM=small BACKUPS= WITNESS=1 LOGS= JSON=1
	@$(PREPARE) $(FOR_DEMO) $(RUNTIME)
	@test/chaos/run

sim: build ## simulate whole clusters: SEEDS=1000 or SEED=17
	@node dist/test/sim/main.js

bench-fabric: ## one-sided writes and commits of each fabric, beside floors: FABRICS="shm tcp verbs"
	@$(PREPARE) typescript benches bench/packages cluster/softroce/test-packages
	@node dist/bench/fabric.js

bench-log: benches ## latency and throughput of the log, beside floors
	@node dist/bench/log.js

bench-native: ## frames, pages and disk writes at native rates, beside plain QEMU: LOADS= CASES= RUNS= DURATION= AGAINST=
	@$(PREPARE) $(FOR_BENCH)
	@node dist/bench/native/main.js

bench-services: ## six services beside an unprotected guest: SERVICES= LOADS= FABRICS= CPUS= BACKUPS= WITNESS= FSYNC_MS= MEMORY= IDLE= RUNS= KILLS= AGAINST= COLO=1 JSON=1
	@$(PREPARE) $(FOR_BENCH) bench/services/packages
	@node dist/bench/services/main.js

bench-transfer: ## state transfer: bytes, pause and what the client notices, beside all dirty pages
	@$(PREPARE) typescript benches demo bench/packages
	@node dist/bench/transfer.js

bench-writers: ## the longest wait of a client beside fstrim, mkfs and heavy writers: LOADS= BACKUPS=
	@$(PREPARE) $(FOR_BENCH)
	@node dist/bench/writers.js

bench-backup: ## the longest wait of a client while the guest discards, with and without a backup
	@$(PREPARE) $(FOR_BENCH)
	@node dist/bench/backup.js

bench-backup-link: ## the traffic and the lag of backups over 20 Mbit/s and 50 ms, with a link that breaks
	@$(PREPARE) $(FOR_BENCH)
	@node dist/bench/backup-link.js

bench-bulk: ## the rate of an initial sync and of a comparison of whole disks: CASES= RUNS= AGAINST=
	@$(PREPARE) $(FOR_BENCH)
	@node dist/bench/bulk/main.js

bench-size: ## the pause of a checkpoint under KVM, by memory and vCPUs, with ioctl counts
	@$(PREPARE) $(FOR_BENCH) cluster/softroce/test-packages
	@node dist/bench/size.js

bench-stalls: ## the longest wait of a client in a trial, and in a failover beside a spare backup: CASES= RUNS= AGAINST=
	@$(PREPARE) $(FOR_BENCH) bench/services/packages
	@node dist/bench/stalls.js

bench-scrub: ## a client's p99 while the disks are scrubbed in the background: RUNS=
	@$(PREPARE) $(FOR_BENCH) bench/services/packages
	@node dist/bench/scrub.js

bench-idle: ## CPU and memory of the daemons of idle or lightly used VMs: VMS= RATE= BACKUPS= WITNESS= DURATION= AGAINST=
	@$(PREPARE) $(FOR_BENCH) bench/services/packages
	@node dist/bench/idle.js

clean: ## remove what was built here; the cache stays
	@rm -rf dist build .tap
