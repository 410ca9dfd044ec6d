# Every target is a plain command that can be typed as well.

# A pinned version, so that a new check never fails an old commit.
STATICCHECK = honnef.co/go/tools/cmd/staticcheck@v0.8.2
FUZZTIME ?= 10s

# Nodes of the largest simulation, and of the scenarios.
SIM_NODES ?= 10000
SIM_SIZE ?= 256

.PHONY: build demo test race fuzz lint bench sim overlay-lab clean

# The same flags as a release. The tag leaves out gRPC's debug pages (4.5 MB).
build: ## bin/meshkv, one static file
	CGO_ENABLED=0 go build -trimpath -tags grpcnotrace -ldflags='-s -w' -o bin/meshkv ./cmd/meshkv

demo: build ## a cluster of 5 nodes in one process, with a shell
	bin/meshkv demo --nodes 5

test: ## everything, under the race detector wherever there are goroutines
	go -C valkeyrie test -race -timeout 5m ./...
	.ci/test -timeout 20m

race: ## everything again and again, for rare interleavings
	go test -race -count 5 -timeout 30m ./...

fuzz: ## every fuzz target for FUZZTIME
	.ci/fuzz $(FUZZTIME)

lint: ## formatting, go vet, staticcheck
	test -z "$$(gofmt -l . | tee /dev/stderr)"
	go vet ./...
	go run $(STATICCHECK) ./...
	cd valkeyrie && go vet ./... && go run $(STATICCHECK) ./...

bench: build ## the figures of docs/benchmarks.md
	go -C bench run ./embedded
	go -C bench run ./cluster -meshkv ../bin/meshkv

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
