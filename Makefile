# All targets compile with the flags of a release, so that they share the build cache,
# even across clones. The tag leaves out gRPC's debug pages (4.5 MB).
export CGO_ENABLED = 0
export GOFLAGS := $(shell go env GOFLAGS) -trimpath -tags=grpcnotrace
INTEGRATION = -tags integration,grpcnotrace

# Less garbage collection, in the tests and in the Go tools that build them; see docs/benchmarks.md.
test test-harness test-full test-repeat test-race test-race-cli-1 test-race-cli-2 test-race-slow test-race-rest test-newest: export GOGC ?= 400
api build lint test-tags test-arm test-platforms: export GOGC ?= 400

# Temporary files go into memory if /dev/shm has 4 GiB free and allows executables. The other tiers use the disk.
MEMORY_DIR := $(shell grep -qs ' /dev/shm .*noexec' /proc/mounts || { test -w /dev/shm && df -Pk /dev/shm | awk 'NR == 2 && $$4 > 4 * 2^20 { print "/dev/shm" }'; })
ifneq ($(MEMORY_DIR),)
test test-harness test-repeat test-race test-newest: export TMPDIR ?= $(MEMORY_DIR)
endif

# go test with progress and a summary. The packages precede the flags.
RUNTESTS = go run ./internal/testutil/runtests

# "make lint" runs all checks of go vet. The subset in go test would analyze every dependency a second time.
ONCE = -count 1 -vet=off

# Go's test cache misses the variables that a test reads before it starts, so these turn the cache off.
TEST_VARIABLES = $(filter-out RAPID_SEED=1,$(foreach v,$(filter MESH_LONG MESH_LOG MESH_UPDATE RAPID_%,$(.VARIABLES)),$v=$($v)))
CACHED = $(if $(NO_TEST_CACHE)$(TEST_VARIABLES),$(ONCE),-vet=off)

# The smallest size of each test, on one CPU, because go test already runs one package on each CPU.
QUICK = -short -cpu 1 -parallel 2

# The race detector needs CGO_ENABLED=1. It crashes when a synctest bubble runs on several CPUs
# (golang/go#78156), hence -cpu 1.
RACE = -race -cpu 1 -parallel 4

# Pinned versions, so that a new check never fails an old commit.
STATICCHECK = honnef.co/go/tools/cmd/staticcheck@v0.8.2
GOVULNCHECK = golang.org/x/vuln/cmd/govulncheck@v1.11.0
LINTED = bench compat/consul compat/etcd compat/redis .ci/apidiff

FUZZTIME ?= 100000x

# How long test-repeat runs, after it has compiled the tests.
REPEAT_TIME ?= 20m

# Runs of each benchmark in bench-compare.
ROUNDS ?= 5

# Nodes of the largest simulation, and of the scenarios.
SIM_NODES ?= 10000
SIM_SIZE ?= 256

.PHONY: build demo test test-harness test-race test-smoke test-lean test-all test-processes test-clients test-race-all test-fleet
.PHONY: test-full test-repeat test-containers test-packages test-upgrades test-faults test-hosts
.PHONY: test-race-cli-1 test-race-cli-2 test-race-slow test-race-rest
.PHONY: test-release test-release-containers test-release-packages
.PHONY: test-tags test-arm test-platforms test-newest campaign mutants race fuzz vulnerabilities lint api
.PHONY: reference size bench bench-compare bench-fleet sim overlay-lab clean

build: ## bin/meshkv, one static file
	go build -ldflags='-s -w' -o bin/meshkv ./cmd/meshkv

demo: build ## a cluster of 5 nodes in one process, with a shell
	bin/meshkv demo --nodes 5

# The tiers of tests; see docs/design/testing.md. Property tests draw new seeds
# only in the campaign, so that a failure can be repeated.
ifndef MESH_LONG
test: export RAPID_SEED ?= 1
test-%: export RAPID_SEED ?= 1
endif

MODULE = github.com/meshkv/meshkv
WORKSPACE = GOWORK='$(CURDIR)/.ci/valkeyrie.work'

# The packages that have tests.
TESTED = $(or $(shell $(WORKSPACE) go list -e -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' ./... ./valkeyrie/...),$(error go list failed))

# The fault harness, the simulators and the tooling. The exceptions test the product: its stored data, and whole clusters.
HARNESS = jepsen/% gossip/sim gossip/sim/% gossip/faultnet internal/testutil/% internal/base/plot compat/kubernetes
NOT_HARNESS = jepsen/upgrade internal/testutil/nodetest

# go test starts packages in the order of its arguments. The slowest go first, so that none of them runs alone at the end.
SLOW = node internal/cli/commands gossip/mesh internal/cli/files internal/cli/cronlock internal/containernet jepsen/plans \
	internal/endpoint/consul client/internal/fleettest internal/testutil/nodetest node/api storage

# Each of these functions takes a list of import paths.
harness = $(filter-out $(NOT_HARNESS:%=$(MODULE)/%),$(filter $(HARNESS:%=$(MODULE)/%),$1))
product = $(filter-out $(call harness,$1),$1)
slow-first = $(foreach p,$(SLOW:%=$(MODULE)/%),$(filter $p,$1)) $(filter-out $(SLOW:%=$(MODULE)/%),$1)

test: ## the product's unit, property and whole-cluster tests that a change affects; needs only Go
	@$(WORKSPACE) $(RUNTESTS) $(call slow-first,$(call product,$(TESTED))) $(CACHED) $(QUICK)

test-harness: ## the tests of the fault harness, the simulators and the tooling
	@$(RUNTESTS) $(call slow-first,$(call harness,$(TESTED))) $(ONCE) $(QUICK)

test-full: ## test and test-harness at their full size, on all CPUs
	@$(WORKSPACE) $(RUNTESTS) $(call slow-first,$(TESTED)) $(ONCE) -timeout 20m

# The packages whose tests run nodes on the simulated network.
SIMULATED = $(sort $(shell go list -e -f '{{range .TestImports}}{{$$.ImportPath}} {{println .}}{{end}}{{range .XTestImports}}{{$$.ImportPath}} {{println .}}{{end}}' ./... | \
	awk '$$2 ~ "/(testnet|nodetest|clitest|strongtest|clustertest)$$" { print $$1 }'))

test-repeat: ## repeats the cluster tests for REPEAT_TIME, and reports the failure rate and CPU time of each
	@go run ./internal/testutil/repeat -short -for $(REPEAT_TIME) $(SIMULATED)

# A package that imports neither context nor sync is a pure core or a simulator, unless it consists only of cluster tests.
CLUSTER_TESTS = client/internal/fleettest jepsen/plans internal/backup/backuptest internal/services/catalogtest node/strong/internal/spacetest
CONCURRENT = $(CLUSTER_TESTS:%=$(MODULE)/%) \
	$(or $(shell go list -e -f '{{range .Imports}}{{if eq . "context" "sync"}}{{println $$.ImportPath}}{{end}}{{end}}' ./...),$(error go list failed))

test-race: ## the concurrent packages under the race detector
	@CGO_ENABLED=1 $(RUNTESTS) $(call slow-first,$(filter $(CONCURRENT),$(TESTED))) $(ONCE) $(RACE) -short -timeout 40m

SMOKE = EndpointsOfAgentProcess AgentSurvivesSIGHUPAndSIGPIPE KilledAgentKeepsDurablePuts CommandAsProcess \
	SocketOfSecuredAgent UnderServiceManager LockChild LockChildWithNode LockIsHeldForWorkers \
	RollingUpgrade/0.5.0-secured Replay ClientExamples ContainersAreCompiledOnlyWhereUsed ImportingNodeIsCheap MutantsCompile

test-smoke: ## one real-process test per endpoint, signals, a rolling upgrade, and the releases' calls
	.ci/real-time -run '$(SMOKE)' ./...

test-lean: ## a node that was built without the optional parts, beside a complete agent
	go vet -tags meshkv_lean,grpcnotrace ./compat/lean
	$(RUNTESTS) ./compat/lean $(ONCE) -tags meshkv_lean,grpcnotrace

# The parts of test-all, in order. Run ". .ci/tools" before you make one of them directly.
PARTS = test-full test-processes test-hosts test-faults test-upgrades test-containers test-packages test-clients \
	test-release test-release-containers test-release-packages \
	test-repeat test-race-cli-1 test-race-cli-2 test-race-slow test-race-rest \
	test-lean test-fleet test-tags test-arm test-platforms test-newest

test-all: ## installs the external programs, and makes the PARTS that have not passed at this commit; needs root
	@.ci/all $(PARTS)

# These six parts divide the tests that are tagged "integration".
UPGRADES = $(MODULE)/jepsen/upgrade
CONTAINERS = $(MODULE)/jepsen/containers
PACKAGES = $(addprefix $(MODULE)/,jepsen/systemd compat/kubernetes packaging)
HOSTS = $(addprefix $(MODULE)/compat/,hosts platforms)
OTHERS = $(filter-out $(HOSTS) $(UPGRADES) $(CONTAINERS) $(PACKAGES),$(shell go list -e $(INTEGRATION) ./...))

test-processes: ## real processes and a browser
	@.ci/real-time $(filter-out $(MODULE)/jepsen/%,$(OTHERS))

test-hosts: ## a node in programs that have other dependencies, and on other platforms under emulation
	.ci/real-time $(HOSTS)

test-faults: ## real processes under the faults of the kernel's network and disks
	@.ci/real-time $(filter $(MODULE)/jepsen/%,$(OTHERS))

test-upgrades: ## rolling upgrades from every release
	.ci/real-time $(UPGRADES)

test-containers: ## the container network under Docker and podman
	.ci/real-time $(CONTAINERS)

test-packages: ## the packages under systemd, and the Helm chart under Kubernetes
	.ci/real-time $(PACKAGES)

LAST_RELEASE = go run ./jepsen/internal/lastrelease

test-release: ## the last release's manual, client tests and real-process tests, against this binary
	$(LAST_RELEASE) manual clients processes

test-release-containers test-release-packages: ## the rest of the last release's tests
	$(LAST_RELEASE) $(@:test-release-%=%)

test-clients: ## third-party clients of etcd, Consul and Redis
	status=0; \
	$(RUNTESTS) -C compat/etcd . $(ONCE) $(TESTFLAGS) $(INTEGRATION) || status=1; \
	$(RUNTESTS) -C compat/consul ./... $(ONCE) -p 1 $(TESTFLAGS) $(INTEGRATION) || status=1; \
	$(RUNTESTS) -C compat/redis . $(ONCE) -parallel 8 $(TESTFLAGS) $(INTEGRATION) || status=1; \
	exit $$status

test-race-all: test-race-cli-1 test-race-cli-2 test-race-slow test-race-rest ## test-full and the benchmarks' own tests under the race detector

SLOWEST = $(addprefix $(MODULE)/,$(wordlist 1,4,$(SLOW)))

# The tests of the commands take too long for one part, so the two parts divide them by name.
COMMANDS = $(MODULE)/internal/cli/commands
FIRST_HALF = '^Test[A-M]'

test-race-cli-1:
	@CGO_ENABLED=1 $(RUNTESTS) $(COMMANDS) $(ONCE) $(RACE) -timeout 1h -run $(FIRST_HALF)

test-race-cli-2:
	@CGO_ENABLED=1 $(RUNTESTS) $(COMMANDS) $(ONCE) $(RACE) -timeout 1h -skip $(FIRST_HALF)

test-race-slow:
	@CGO_ENABLED=1 $(RUNTESTS) $(filter-out $(COMMANDS),$(SLOWEST)) $(ONCE) $(RACE) -timeout 1h

test-race-rest:
	@CGO_ENABLED=1 $(WORKSPACE) $(RUNTESTS) $(call slow-first,$(filter-out $(SLOWEST),$(TESTED))) $(ONCE) $(RACE) -timeout 1h
	CGO_ENABLED=1 $(RUNTESTS) -C bench ./... $(ONCE) $(RACE) -timeout 1h

test-fleet: ## 300 nodes in virtual time
	$(RUNTESTS) ./internal/testutil/nodetest $(ONCE) -timeout 30m -run TestFleet -fleet 300

test-tags: ## builds a node without each of its optional parts
	for part in server http metrics schema; do go build -tags meshkv_no$$part,grpcnotrace ./node ./etcd ./redis || exit; done

# The fault harness needs go-fuse, which does not compile for 32-bit ARM.
test-arm: export GOARCH = arm
test-arm: ## builds everything but the fault harness for 32-bit ARM, and runs clusters under qemu
	go build $$(go list -f '{{if .GoFiles}}{{.ImportPath}}{{end}}' ./... | grep -v '^$(MODULE)/jepsen/')
	@command -v qemu-arm-static >/dev/null || { echo "SKIPPED: qemu-user-static is not installed"; exit; }; set -x; \
	go test $(ONCE) -exec qemu-arm-static -timeout 30m ./client/wire ./internal/testutil/nodetest && \
	go run -exec qemu-arm-static ./cmd/meshkv demo </dev/null

test-platforms: ## builds every released binary, and type-checks the tests for Windows and macOS
	for os in linux darwin windows; do for arch in amd64 arm64; do \
		GOOS=$$os GOARCH=$$arch go build -o /dev/null ./cmd/meshkv || exit; \
	done; done
	GOOS=windows GOARCH=amd64 go vet ./...
	GOOS=darwin GOARCH=arm64 go vet ./...

test-newest: ## the default tests with the newest version of every dependency
	@.ci/newest $(call slow-first,$(filter-out $(MODULE)/valkeyrie%,$(TESTED))) $(QUICK)

# A release run fails if a test is skipped because the machine lacks something.
# Run "MESH_LONG=1 . .ci/tools" first. The last step is the only one that needs the internet.
campaign: mutants fuzz ## everything that takes longer or draws new seeds; several hours
	MESH_LONG=1 .ci/no-skips $(RUNTESTS) ./... $(ONCE) -p 1 -timeout 4h $(INTEGRATION)
	MESH_LONG=1 .ci/no-skips $(RUNTESTS) ./jepsen/plans $(ONCE) -timeout 4h -tags failpoints,grpcnotrace -run TestFaultPlansReachFailpoints
	MESH_LONG=1 go test -C jepsen/plans $(ONCE) -timeout 4h -run TestSearch -operator.search 30m
	MESH_LONG=1 go test -C jepsen/plans $(ONCE) -timeout 4h -run TestPodSearch -operator.search 30m
	MESH_LONG=1 .ci/no-skips $(MAKE) test-clients TESTFLAGS='-timeout 4h'
	go -C bench run ./compare -base f258ae5 -rounds 1
	.ci/no-skips go run ./jepsen/cmd/jepsen suite -budget 30m
	$(MAKE) bench-fleet
	$(MAKE) vulnerabilities

mutants: ## checks that the tests catch every deliberate bug
	go test -count 1 $(INTEGRATION) -timeout 1h ./crdt/model -run TestMutantRules -mutants -1
	go test -count 1 $(INTEGRATION) -timeout 1h ./jepsen/mutants -run TestChecksAreNeeded -mutant all
	go test -count 1 $(INTEGRATION) -timeout 1h ./jepsen/mutants -run TestOperatorCatchesMutants -mutant all
	.ci/no-skips go run ./jepsen/cmd/jepsen mutants -jobs 3
	$(LAST_RELEASE) -mutants

race: ## the default tests five times under the race detector
	CGO_ENABLED=1 $(RUNTESTS) ./... $(RACE) -vet=off -count 5 -timeout 5h

fuzz: ## every fuzz target, for FUZZTIME inputs
	.ci/fuzz $(FUZZTIME)

# Not part of the gate, because a finding can appear on any day.
vulnerabilities: ## known vulnerabilities in dependencies; needs the internet
	go run $(GOVULNCHECK) ./...

# The linters for Python, JavaScript and the workflow come from ". .ci/tools".
lint: ## gofmt, the rules for new code, go vet, staticcheck, ruff, oxlint, actionlint, and the types of the web UI and the examples
	! gofmt -l . | grep .
	go run ./internal/testutil/sourcecheck
	$(WORKSPACE) go vet $(INTEGRATION) ./... ./valkeyrie/...
	$(WORKSPACE) go run $(STATICCHECK) $(INTEGRATION) ./... ./valkeyrie/...
	go -C valkeyrie list -deps -test ./... >/dev/null # checks its go.mod and go.sum without the workspace
	for module in $(LINTED); do \
		go -C $$module vet $(INTEGRATION) ./... && go -C $$module run $(STATICCHECK) $(INTEGRATION) ./... || exit; \
	done
	if [ -d ui/node_modules ]; then npm --prefix ui run --silent types; else echo "SKIPPED: TypeScript is not installed"; fi
	if command -v ruff >/dev/null; then ruff check --no-cache --select E4,E7,E9,F,B bench compat examples/python; else echo "SKIPPED: ruff is not installed"; fi
	if command -v oxlint >/dev/null; then oxlint --deny-warnings bench compat examples/node; else echo "SKIPPED: oxlint is not installed"; fi
	if command -v mypy >/dev/null; then mypy --strict --cache-dir /dev/null examples/python; else echo "SKIPPED: mypy is not installed"; fi
	if [ -d examples/node/node_modules ]; then npm --prefix examples/node run --silent generate; else echo "SKIPPED: the OpenAPI generator is not installed"; fi
	if command -v actionlint >/dev/null; then actionlint; else echo "SKIPPED: actionlint is not installed"; fi

# One package at a time, because several packages write docs/reference/limits.md.
reference: ## regenerates the commands, settings, metrics, routes and limits under docs/
	MESH_UPDATE=1 go test -count 1 -p 1 -vet=off -run 'Reference$$' \
		$$(grep -rl --include '*_test.go' --exclude-dir bin --exclude-dir node_modules '^func Test.*Reference(' . | sed 's|/[^/]*$$||' | sort -u)

api: ## fails if the Go API is incompatible with the last release, or an engine package has grown
	go -C .ci/apidiff run .

size: ## the size of a stripped program that embeds a node, with and without the optional parts
	for tag in default meshkv_noserver meshkv_nohttp meshkv_nometrics meshkv_noschema meshkv_lean; do \
		go build -tags $$tag -ldflags='-s -w' -o bin/size/$$tag ./compat/lean/testdata/program && wc -c bin/size/$$tag || exit; \
	done

bench: build ## an embedded node and three agents; see docs/benchmarks.md
	go -C bench run ./embedded
	go -C bench run ./cluster -meshkv ../bin/meshkv

bench-compare: ## the working tree against the commit BASE; see CONTRIBUTING.md
	go -C bench run ./compare -base '$(BASE)' -only '$(ONLY)' -rounds '$(ROUNDS)'

bench-fleet: ## what a node costs among 100 and among 1,000; see docs/benchmarks.md
	go test -count 1 -v -timeout 3h ./internal/testutil/nodetest -run TestFleet -fleet 1000

sim: ## the tables and figures of docs/sim, about 10 minutes
	go run ./gossip/sim/campaign -nodes $(SIM_NODES) -size $(SIM_SIZE) -out docs/sim

overlay-lab: ## a VXLAN overlay of 3 hosts, checked and removed; needs root
	go build -o bin/overlay-lab ./examples/overlay/cmd/overlay-lab
	bin/overlay-lab up --hosts 3 --containers 2
	bin/overlay-lab ping-all
	bin/overlay-lab verify --wait 10s
	bin/overlay-lab down

clean:
	rm -rf bin
