# Every target is a plain command that can be typed as well.

# A pinned version, so that a new check never fails an old commit.
STATICCHECK = honnef.co/go/tools/cmd/staticcheck@v0.8.2
FUZZTIME ?= 100000x

# Runs of each benchmark in bench-compare.
ROUNDS ?= 5

# Nodes of the largest simulation, and of the scenarios.
SIM_NODES ?= 10000
SIM_SIZE ?= 256

.PHONY: build demo test test-all campaign mutants race fuzz lint api bench bench-compare sim overlay-lab clean

# The same flags as a release. The tag leaves out gRPC's debug pages (4.5 MB).
build: ## bin/meshkv, one static file
	CGO_ENABLED=0 go build -trimpath -tags grpcnotrace -ldflags='-s -w' -o bin/meshkv ./cmd/meshkv

demo: build ## a cluster of 5 nodes in one process, with a shell
	bin/meshkv demo --nodes 5

# The tiers of tests; see docs/design/testing.md. Property tests draw new seeds
# only in the campaign, so that a commit that passes once keeps passing.
test test-all: export RAPID_SEED ?= 1

test: ## unit, property and whole-cluster tests; needs only Go
	go test -count 1 ./...
	go -C valkeyrie test -count 1 ./...

# Run ". .ci/tools" first to install the external programs. The race detector
# crashes when a synctest bubble runs on several CPUs (golang/go#78156),
# hence -cpu 1.
test-all: ## adds the race detector, real processes, upgrades and real clients
	go test -count 1 -race -cpu 1 -parallel 4 -timeout 20m -tags integration ./...
	go -C valkeyrie test -count 1 -race -cpu 1 ./...
	go -C bench test -count 1 -race -cpu 1 ./strong ./compare
	go -C bench/etcd test -count 1 -tags integration .
	go -C compat/consul test -count 1 -tags integration ./...
	go -C compat/redis test -count 1 -parallel 8 -tags integration .

# Run "MESH_LONG=1 . .ci/tools" first.
campaign: mutants fuzz ## everything that takes longer; several hours
	MESH_LONG=1 go test -count 1 -tags integration -timeout 3h ./...
	go -C bench/etcd test -count 1 -tags integration .
	MESH_LONG=1 go -C compat/consul test -count 1 -tags integration .
	go -C compat/redis test -count 1 -parallel 8 -tags integration .
	go -C bench run ./compare -base f258ae5 -rounds 1
	go run ./jepsen/cmd/jepsen suite -budget 30m

mutants: ## checks that the tests catch every deliberate bug
	go test -count 1 -tags integration -timeout 1h ./crdt/model -run TestMutantRules -mutants -1
	go test -count 1 -tags integration -timeout 1h ./jepsen/mutants -run TestChecksAreNeeded -mutant all
	go test -count 1 -tags integration -timeout 1h ./jepsen/mutants -run TestOperatorCatchesMutants -mutant all
	go run ./jepsen/cmd/jepsen mutants -jobs 3

race: ## the default tests five times under the race detector
	go test -count 5 -race -cpu 1 -timeout 30m ./...

fuzz: ## every fuzz target, for FUZZTIME inputs
	.ci/fuzz $(FUZZTIME)

# The test programs in Python and JavaScript need linters from ". .ci/tools".
lint: ## gofmt, go vet, staticcheck, ruff, oxlint
	! gofmt -l . | grep .
	go vet -tags integration ./...
	go run $(STATICCHECK) -tags integration ./...
	cd valkeyrie && go vet ./... && go run $(STATICCHECK) ./...
	cd compat/consul && go vet -tags integration ./... && go run $(STATICCHECK) -tags integration ./...
	cd compat/redis && go vet -tags integration ./... && go run $(STATICCHECK) -tags integration ./...
	cd bench && go vet ./... && go run $(STATICCHECK) ./...
	cd .ci/apidiff && go vet ./... && go run $(STATICCHECK) ./...
	if command -v ruff >/dev/null; then ruff check --no-cache --select E4,E7,E9,F,B bench compat; else echo "SKIPPED: ruff is not installed"; fi
	if command -v oxlint >/dev/null; then oxlint --deny-warnings bench compat; else echo "SKIPPED: oxlint is not installed"; fi

api: ## fails if the Go API is incompatible with the last release
	go -C .ci/apidiff run .

bench: build ## an embedded node and three agents; see docs/benchmarks.md
	go -C bench run ./embedded
	go -C bench run ./cluster -meshkv ../bin/meshkv

bench-compare: ## the working tree against the commit BASE; see CONTRIBUTING.md
	go -C bench run ./compare -base '$(BASE)' -only '$(ONLY)' -rounds '$(ROUNDS)'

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
