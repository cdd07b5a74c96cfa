# What may import what: `.ci/run layers`. Unlike .golangci.yml, it covers old code too. Tests are exempt.
# TestLayers in internal/testing/lint checks indirect dependencies.
version: "2"

run:
  tests: false
  relative-path-mode: gomod

issues:
  uniq-by-line: false

linters:
  default: none
  enable: [depguard]
  settings:
    depguard:
      rules:
        # Results follow from arguments alone: no clock, randomness, goroutine or file.
        pure:
          list-mode: lax
          files:
            - ${base-path}/server/internal/{pbwire,replica,state}/*.go
            - ${base-path}/recipes/queue/internal/{scheduler,schema}/*.go
            - ${base-path}/internal/{charset,keyrange,layout,pemfile,traceback}/*.go
          allow:
            - github.com/latchkey-go/latchkey/api/latchkey/v1 # for its messages, which are commands as those of etcd are
            - github.com/latchkey-go/latchkey/internal/charset
            - github.com/latchkey-go/latchkey/internal/keyrange
            - github.com/latchkey-go/latchkey/internal/layout
            - github.com/latchkey-go/latchkey/internal/traceback
            - github.com/latchkey-go/latchkey/recipes/queue/internal/schema
            - github.com/latchkey-go/latchkey/server/internal/pbwire
          deny:
            - pkg: context
            - pkg: crypto/rand
            - pkg: io/fs
            - pkg: io/ioutil
            - pkg: log
            - pkg: math/rand
            - pkg: net
            - pkg: os
            - pkg: sync
            - pkg: syscall
            - pkg: testing
            - pkg: time
            - pkg: github.com/latchkey-go/latchkey
            - pkg: google.golang.org/grpc
        # As pure, but it uses the types of time, attempt and store.
        redelivery:
          list-mode: strict
          files:
            - ${base-path}/recipes/pubsub/internal/redelivery/*.go
          allow:
            - errors
            - fmt
            - hash/crc32
            - slices
            - time
            - github.com/latchkey-go/latchkey/recipes/internal/attempt
            - github.com/latchkey-go/latchkey/recipes/pubsub/internal/store
        # What applications link has no server and no telemetry library.
        light:
          list-mode: strict
          files:
            - ${base-path}/{client,recipes}/**
            - "!${base-path}/recipes/internal/testing/**"
          allow:
            - $gostd
            - github.com/latchkey-go/latchkey/api
            - github.com/latchkey-go/latchkey/client
            - github.com/latchkey-go/latchkey/internal
            - github.com/latchkey-go/latchkey/recipes
            - go.etcd.io/etcd/api/v3
            - golang.org/x/sync/semaphore
            - golang.org/x/text # through internal/charset
            - google.golang.org/genproto/googleapis/rpc
            - google.golang.org/grpc
            - google.golang.org/protobuf
        nothing-above-client:
          list-mode: lax
          files:
            - ${base-path}/{api,client,internal}/**
            - "!${base-path}/internal/testing/**"
          allow:
            - github.com/latchkey-go/latchkey/api
            - github.com/latchkey-go/latchkey/client
            - github.com/latchkey-go/latchkey/internal
          deny:
            - pkg: github.com/latchkey-go/latchkey
        # The server's own tests import these helpers, and the conformance suites also run on etcd.
        testing-without-server:
          list-mode: lax
          files:
            - ${base-path}/internal/testing/**
          allow:
            - github.com/latchkey-go/latchkey/api
            - github.com/latchkey-go/latchkey/client
            - github.com/latchkey-go/latchkey/internal
            - github.com/latchkey-go/latchkey/recipes
          deny:
            - pkg: github.com/latchkey-go/latchkey
        server-without-recipes:
          list-mode: lax
          files:
            - ${base-path}/server/**
          allow:
            - github.com/latchkey-go/latchkey/api
            - github.com/latchkey-go/latchkey/client
            - github.com/latchkey-go/latchkey/internal
            - github.com/latchkey-go/latchkey/server
          deny:
            - pkg: github.com/latchkey-go/latchkey
        # They work on etcd too.
        tools-without-server:
          list-mode: lax
          files:
            - ${base-path}/{agent,console,observe}/**
            - ${base-path}/cmd/internal/{push,render}/**
          deny:
            - pkg: github.com/latchkey-go/latchkey/server
