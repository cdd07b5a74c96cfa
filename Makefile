# Everything here is a short name for a command that works without make.

.DEFAULT_GOAL := help
.PHONY: help build packages dist publish tags image test race sim fuzz lint fmt bench bench-scale interop regressions chaos fleet stall nats river etcd-common tour generate ci nightly

SEEDS ?= 200
FIRST ?= 1
CHAOS_FOR ?= 30m
FLEET_FOR ?= 20m
STALL_FOR ?= 10m
IMAGE = latchkey
IMAGE_DIR = bin/image
VERSION = $(shell awk 'END { print $$1 }' internal/release/releases.txt)
CA_BUNDLE ?= $(firstword $(wildcard /etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt /etc/ssl/ca-bundle.pem /etc/ssl/cert.pem))

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  %-12s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

build: ## build bin/latchkey
	CGO_ENABLED=0 go build -trimpath -o bin/latchkey ./cmd/latchkey

packages: ## build the .deb and the .rpm for this machine in bin/packages
	.ci/packages

dist: ## build every file of a release, with checksums, in bin/dist
	IMAGE="$(IMAGE)" CA_BUNDLE="$(CA_BUNDLE)" .ci/dist

publish: ## publish bin/dist on GitHub, as the release workflow does: make publish IMAGE=ghcr.io/OWNER/latchkey
	IMAGE="$(IMAGE)" .ci/publish

tags: ## tag each release of releases.txt, and push nothing
	.ci/tags

image: ## build the container image latchkey, with this machine's CA roots or those of CA_BUNDLE=FILE
	@test -s "$(CA_BUNDLE)" || { echo 'no CA roots were found: name a PEM file with CA_BUNDLE=FILE' >&2; exit 1; }
	rm -rf $(IMAGE_DIR)
	mkdir -p $(IMAGE_DIR)/data
	install -m 0644 "$(CA_BUNDLE)" $(IMAGE_DIR)/ca-certificates.crt
	CGO_ENABLED=0 GOOS=linux .ci/licenses $(IMAGE_DIR)/licenses ./cmd/latchkey
	CGO_ENABLED=0 GOOS=linux go build -trimpath -ldflags='-s -w' -o $(IMAGE_DIR)/latchkey ./cmd/latchkey
	docker build -f deploy/Dockerfile -t $(IMAGE) -t $(IMAGE):$(VERSION) $(IMAGE_DIR)

test: ## run the tests, as a new user would
	go test ./...

race: ## run the tests under the race detector
	go test -race ./...

sim: ## run simulation seeds: make sim SEEDS=2000, or one of them: make sim SEED=17
	go test ./server/internal/testing/sim -count=1 -timeout=0 $(if $(SEED),-v -seed=$(SEED),-seeds=$(SEEDS) -first=$(FIRST))

fuzz: ## fuzz what reads bytes from outside: make fuzz FUZZ_TIMES=10 is ten times as long
	.ci/run fuzz

lint: ## check formatting, vet, staticcheck, golangci-lint and the exported API, here and in interop/
	.ci/run format vet staticcheck lint layers fulllint api

fmt: ## format every Go file
	gofmt -w $$(git ls-files '*.go')

bench: ## measure against etcd on this machine (interop/bench)
	cd interop && go run ./bench -pairs $(or $(PAIRS),3) -scenario typed,lock64,hotlock16,official,failover

bench-scale: ## measure a million keys, leases and watches against etcd: make bench-scale SCALE=0.1
	cd interop && go run ./bench -pairs 1 -scenario scale -scale $(or $(SCALE),1)

interop: ## run the official etcd client and tools against latchkey
	cd interop && go test ./...

regressions: ## twenty bugs of other implementations, at full size, on Latchkey and on etcd; wants a quiet machine
	cd interop/chaos && LATCHKEY_TEST_FULL=1 go test -tags chaos -run 'TestRegressions$$' -count=1 -v -timeout=0 .

chaos: ## half an hour of faults for one of every recipe: make chaos CHAOS_FOR=5m SEED=17
	cd interop/chaos && go test -tags chaos -run 'TestChaos$$' -count=1 -v -timeout=0 -artifacts -chaos.for=$(CHAOS_FOR) $(if $(SEED),-chaos.seed=$(SEED)) .

fleet: ## twenty minutes of faults for a fleet with a queue and a topic: make fleet FLEET_FOR=1m SEED=17
	cd interop/chaos && go test -tags chaos -run 'TestFleet$$' -count=1 -v -timeout=0 -fleet.for=$(FLEET_FOR) $(if $(SEED),-chaos.seed=$(SEED)) .

stall: ## ten minutes of load beside a subscriber that stands still, with the memory of clients and servers: make stall STALL_FOR=1m
	cd interop/chaos && go test -tags chaos -run 'TestStalled$$' -count=1 -v -timeout=0 -stall.for=$(STALL_FOR) .

nats: ## measure NATS JetStream as interop/bench measures queues and topics
	cd interop/nats && go run .

river: ## measure River on PostgreSQL beside the queue and the outbox
	cd interop/river && go run .

etcd-common: ## run etcd's own suite tests/common against latchkey and etcd
	cd interop/common && go run .

tour: ## watch a three-member cluster lose its leader
	go run ./examples/tour

generate: ## write the Go code of api/*.proto anew (needs protoc)
	api/generate.sh

ci: ## run everything that a change must pass
	.ci/run

nightly: ## run the longer checks: more seeds, minutes, releases and platforms
	.ci/run nightly
