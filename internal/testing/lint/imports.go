package lint

import (
	"fmt"
	"slices"
	"strings"
)

// Module is the import path that every package of this project starts with.
const Module = "github.com/latchkey-go/latchkey"

// Package is the part of `go list -json` that the import rules read.
type Package struct {
	Name       string
	ImportPath string
	Imports    []string // direct, without those of tests
	Deps       []string // direct and indirect
}

// Rule says what one package may import. The zero Rule allows the standard
// library and nothing else.
type Rule struct {
	// Own lists packages of this module, relative to its root. An entry that
	// ends in /... stands for everything below it.
	Own []string
	// External lists import path prefixes outside of this module and the
	// standard library. A prefix matches whole path elements.
	External []string
	// Pure bans the standard packages that bring in time, chance, other
	// goroutines or the outside world.
	Pure bool
}

// impure are the standard packages, with all below them, that a Pure package
// may not import: its results would no longer follow from its arguments alone.
var impure = []string{
	"context", "crypto/rand", "io/fs", "io/ioutil", "log", "math/rand",
	"net", "os", "sync", "syscall", "testing", "time",
}

const (
	etcdAPI    = "go.etcd.io/etcd/api/v3"
	raft       = "go.etcd.io/raft/v3"
	protobuf   = "google.golang.org/protobuf"
	grpc       = "google.golang.org/grpc"
	genproto   = "google.golang.org/genproto/googleapis/rpc"
	bbolt      = "go.etcd.io/bbolt"
	btree      = "github.com/tidwall/btree"
	uuid       = "github.com/google/uuid"
	cobra      = "github.com/spf13/cobra"
	pflag      = "github.com/spf13/pflag"
	sys        = "golang.org/x/sys"
	xnet       = "golang.org/x/net/http2"
	gateway    = "github.com/grpc-ecosystem/grpc-gateway/v2"
	prometheus = "github.com/prometheus/client_golang/prometheus"
	otel       = "go.opentelemetry.io/otel"
	otelgrpc   = "go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc"
	checker    = "github.com/anishathalye/porcupine"
	testify    = "github.com/stretchr/testify"
	yaml       = "go.yaml.in/yaml/v3"
	bcrypt     = "golang.org/x/crypto/bcrypt"
	jwt        = "github.com/golang-jwt/jwt/v5"
)

// Rules is the table of the project's packages, by path relative to the
// module. ARCHITECTURE.md tells what each of them is for.
var Rules = map[string]Rule{
	// What is generated, and what generates it.
	"api/v3lockpb":        {External: []string{etcdAPI, protobuf, grpc}},
	"api/v3lockpb/gw":     {Own: []string{"api/v3lockpb"}, External: []string{protobuf, grpc, gateway}},
	"api/v3electionpb":    {External: []string{etcdAPI, protobuf, grpc}},
	"api/v3electionpb/gw": {Own: []string{"api/v3electionpb"}, External: []string{protobuf, grpc, gateway}},
	"api/latchkey/v1":     {External: []string{protobuf, grpc}},
	"api/generate":        {External: []string{etcdAPI, protobuf}},

	// The core: data structures and decisions, nothing that waits.
	"server/internal/pbwire":  {Pure: true, External: []string{protobuf}},
	"server/internal/state":   {Pure: true, Own: []string{"server/internal/pbwire"}, External: []string{etcdAPI, protobuf, btree}},
	"server/internal/replica": {Pure: true, External: []string{raft, protobuf}},

	// The disk, bottom up.
	"server/internal/disk":          {External: []string{sys}},
	"server/internal/disk/disktest": {Own: []string{"server/internal/disk"}},
	"server/internal/wal":           {Own: []string{"server/internal/disk"}, External: []string{raft, protobuf}},
	"server/internal/checkpoint":    {Own: []string{"server/internal/disk", "server/internal/pbwire", "server/internal/state"}, External: []string{bbolt, etcdAPI, raft, protobuf, sys}},

	// The parts of a member. None imports package server or rpc: what they share with rpc is in api.
	"server/internal/api": {External: []string{protobuf}},
	"server/internal/identity": {
		Own:      []string{"server/internal/endpoint", "server/internal/pbwire", "server/internal/replica", "server/internal/state"},
		External: []string{etcdAPI, raft, protobuf},
	},
	"server/internal/datadir": {
		Own: []string{
			"server/internal/checkpoint", "server/internal/disk", "server/internal/etcddir", "server/internal/identity", "server/internal/replica",
			"server/internal/state", "server/internal/wal", "internal/recovery",
		},
		External: []string{raft},
	},
	"server/internal/node": {
		Own:      []string{"server/internal/api", "server/internal/replica", "server/internal/state", "server/internal/wal"},
		External: []string{etcdAPI, raft, protobuf},
	},
	"server/internal/cluster": {
		Own: []string{
			"client", "server/internal/api", "server/internal/datadir", "server/internal/endpoint", "server/internal/identity", "server/internal/node", "server/internal/peer",
			"server/internal/replica", "server/internal/state", "server/internal/wal",
		},
		External: []string{etcdAPI, protobuf, raft},
	},
	"server/internal/lease": {
		Own:      []string{"server/internal/api", "server/internal/node", "server/internal/peer", "server/internal/state"},
		External: []string{protobuf, btree},
	},
	"server/internal/maintenance": {
		Own:      []string{"server/internal/api", "server/internal/checkpoint", "server/internal/node", "server/internal/peer", "server/internal/replica", "server/internal/state", "server/internal/watch"},
		External: []string{etcdAPI, raft, protobuf},
	},

	// The rest of the server.
	"server/internal/etcddir":  {Own: []string{"server/internal/pbwire"}, External: []string{etcdAPI, raft, protobuf}},
	"server/internal/peer":     {External: []string{raft, protobuf, sys}},
	"server/internal/watch":    {Own: []string{"server/internal/pbwire", "server/internal/state"}, External: []string{etcdAPI, protobuf}},
	"server/internal/backup":   {},
	"server/internal/secure":   {},
	"server/internal/endpoint": {},
	"server/internal/admit":    {},
	"server/internal/listener": {Own: []string{"internal/httplog"}, External: []string{grpc, xnet}},
	"server/internal/auth":     {Own: []string{"api/v3electionpb", "api/v3lockpb", "server/internal/state"}, External: []string{etcdAPI, protobuf, grpc, bcrypt, jwt}},
	"server/internal/audit":    {Own: []string{"server/internal/auth", "server/internal/state"}, External: []string{etcdAPI, protobuf, grpc}},
	"server/internal/rpc": {
		Own:      []string{"api/latchkey/v1", "internal/grpcbuf", "server/internal/admit", "server/internal/api", "server/internal/auth", "server/internal/pbwire", "server/internal/state", "server/internal/watch"},
		External: []string{etcdAPI, protobuf, grpc, genproto},
	},
	"server/internal/web": {
		Own:      []string{"api/v3electionpb", "api/v3electionpb/gw", "api/v3lockpb", "api/v3lockpb/gw"},
		External: []string{etcdAPI, protobuf, grpc, gateway, prometheus},
	},
	"server/internal/contention": {
		Own:      []string{"api/v3lockpb", "api/v3electionpb", "server/internal/state", "server/internal/watch"},
		External: []string{etcdAPI, protobuf, grpc},
	},
	"server": {
		Own: []string{
			"api/v3lockpb", "api/v3electionpb", "client", "internal/release", "server/internal/api", "server/internal/audit", "server/internal/auth", "server/internal/checkpoint",
			"server/internal/contention", "server/internal/disk", "server/internal/datadir", "server/internal/listener", "api/latchkey/v1",
			"server/internal/cluster", "server/internal/endpoint", "server/internal/identity", "server/internal/maintenance", "server/internal/node",
			"server/internal/lease", "server/internal/peer", "server/internal/replica", "server/internal/rpc",
			"server/internal/backup", "server/internal/secure", "server/internal/state", "server/internal/wal", "server/internal/watch", "server/internal/web",
		},
		External: []string{etcdAPI, raft, protobuf, grpc, genproto, uuid, sys},
	},
	"server/servertest": {Own: []string{"client", "server"}, External: []string{grpc}},
	"server/internal/sim": {
		Own: []string{
			"server/internal/disk", "server/internal/disk/disktest", "server/internal/identity", "server/internal/lease", "server/internal/replica", "server/internal/state",
			"server/internal/api", "server/internal/maintenance", "server/internal/node", "server/internal/wal",
		},
		External: []string{etcdAPI, raft, protobuf, checker},
	},

	// What users import: no server, no raft, no bbolt, no cobra.
	"client":                        {Own: []string{"api/latchkey/v1", "client/internal/...", "internal/recipekey"}, External: []string{etcdAPI, protobuf, grpc, genproto, uuid}},
	"client/clienttest":             {Own: []string{"client", "internal/testing/conformance", "internal/testing/testrun"}, External: []string{etcdAPI, protobuf, grpc, testify}},
	"client/internal/conn":          {Own: []string{"api/latchkey/v1", "client/internal/pipe", "internal/grpcbuf"}, External: []string{etcdAPI, protobuf, grpc}},
	"client/internal/pipe":          {Own: []string{"api/latchkey/v1"}, External: []string{etcdAPI, protobuf, grpc}},
	"client/internal/renew":         {External: []string{etcdAPI}},
	"client/internal/watchmux":      {Own: []string{"api/latchkey/v1"}, External: []string{etcdAPI, grpc}},
	"client/hooks":                  {},
	"recipes/internal/attempt":      {Own: []string{"client"}},
	"recipes/internal/batcher":      {Own: []string{"client"}},
	"recipes/internal/shared":       {Own: []string{"client"}},
	"recipes/internal/lifecycle":    {Own: []string{"client"}},
	"recipes/internal/holder":       {Own: []string{"client"}},
	"recipes/internal/isolation":    {Own: []string{"client"}},
	"recipes/internal/paging":       {Own: []string{"client"}},
	"recipes/internal/deadletter":   {Own: []string{"client"}},
	"recipes/internal/leasepool":    {Own: []string{"client"}},
	"recipes/internal/report":       {Own: []string{"client"}},
	"recipes/fence":                 {},
	"recipes/names":                 {},
	"recipes/internal/naming":       {},
	"recipes/fence/fencegrpc":       {Own: []string{"recipes/fence"}, External: []string{grpc}},
	"recipes/internal/leasedkey":    {Own: []string{"client", "recipes/internal/naming"}},
	"recipes/internal/waitqueue":    {Own: []string{"client", "recipes/internal/leasedkey", "recipes/internal/naming"}},
	"recipes/lock":                  {Own: []string{"client", "recipes/fence", "recipes/internal/leasedkey", "recipes/internal/waitqueue", "recipes/internal/retry", "recipes/internal/naming"}, External: []string{uuid}},
	"recipes/lock/locktest":         {Own: []string{"client", "client/clienttest", "internal/testing/conformance", "internal/testing/testrun", "recipes/fence", "recipes/lock"}, External: []string{etcdAPI, grpc, testify}},
	"recipes/election":              {Own: []string{"client", "internal/lastfailure", "recipes/fence", "recipes/internal/leasedkey", "recipes/internal/waitqueue", "recipes/internal/retry", "recipes/internal/naming"}, External: []string{uuid}},
	"recipes/election/electiontest": {Own: []string{"client", "client/clienttest", "internal/testing/conformance", "recipes/election", "recipes/fence"}, External: []string{etcdAPI, protobuf, testify}},
	"recipes/cache":                 {Own: []string{"client", "internal/recipekey", "recipes/internal/ephemeral"}},
	"recipes/cache/cachetest":       {Own: []string{"client", "client/clienttest", "internal/testing/conformance", "recipes/cache"}, External: []string{etcdAPI, protobuf, testify}},

	"recipes/internal/leasepool/leasetest": {Own: []string{"client"}, External: []string{testify}},

	"recipes/barrier":             {Own: []string{"client", "recipes/fence", "recipes/internal/retry", "recipes/internal/naming"}},
	"recipes/barrier/barriertest": {Own: []string{"client", "client/clienttest", "internal/testing/conformance", "internal/testing/testrun", "recipes/barrier", "recipes/fence"}, External: []string{etcdAPI, testify}},
	"recipes/counter":             {Own: []string{"client", "internal/recovery", "recipes/internal/retry"}},
	"recipes/counter/countertest": {Own: []string{"client", "client/clienttest", "internal/testing/conformance", "recipes/counter"}, External: []string{etcdAPI, testify}},

	"recipes/internal/ephemeral":        {Own: []string{"client"}},
	"recipes/internal/space":            {Own: []string{"client", "internal/backoff", "recipes/internal/paging"}},
	"recipes/internal/stall":            {},
	"recipes/internal/unhealthy":        {Own: []string{"client", "internal/lastfailure", "recipes/internal/ephemeral"}, External: []string{uuid}},
	"recipes/internal/rendezvous":       {},
	"recipes/internal/callback":         {},
	"recipes/internal/outage":           {},
	"recipes/internal/optiontest":       {Own: []string{"internal/testing/testrun"}, External: []string{testify}},
	"recipes/internal/follow":           {Own: []string{"client", "recipes/internal/naming"}},
	"recipes/internal/retry":            {Own: []string{"client"}},
	"recipes/discovery":                 {Own: []string{"client", "internal/lastfailure", "recipes/internal/ephemeral", "recipes/internal/naming", "recipes/internal/rendezvous"}, External: []string{uuid}},
	"recipes/discovery/discoverygrpc":   {Own: []string{"client", "recipes/discovery", "recipes/internal/naming"}, External: []string{grpc}},
	"recipes/discovery/discoverytest":   {Own: []string{"client", "client/clienttest", "internal/testing/conformance", "internal/testing/testrun", "recipes/discovery", "recipes/discovery/discoverygrpc"}, External: []string{etcdAPI, grpc, testify}},
	"recipes/membership":                {Own: []string{"client", "recipes/fence", "recipes/internal/ephemeral", "recipes/internal/naming", "recipes/internal/rendezvous", "recipes/lock"}, External: []string{uuid}},
	"recipes/membership/membershiptest": {Own: []string{"client", "client/clienttest", "internal/testing/conformance", "recipes/fence", "recipes/internal/rendezvous", "recipes/lock", "recipes/membership"}, External: []string{testify}},
	"recipes/pubsub":                    {Own: []string{"client", "recipes/pubsub/internal/..."}, External: []string{uuid}},
	"recipes/pubsub/internal/publish":   {Own: []string{"client", "recipes/internal/sequence", "recipes/internal/space", "recipes/pubsub/internal/store"}},
	"recipes/pubsub/internal/retention": {Own: []string{"client", "recipes/internal/sequence", "recipes/pubsub/internal/store"}},
	"recipes/pubsub/internal/subscribe": {Own: []string{"client", "recipes/internal/sequence", "recipes/pubsub/internal/store"}, External: []string{uuid}},
	"recipes/pubsub/internal/group":     {Own: []string{"client", "recipes/internal/sequence", "recipes/pubsub/internal/presence", "recipes/pubsub/internal/store"}, External: []string{uuid}},
	"recipes/pubsub/internal/presence":  {Own: []string{"client"}},
	"recipes/pubsub/internal/service":   {Own: []string{"client", "recipes/pubsub/internal/presence", "recipes/pubsub/internal/store"}, External: []string{uuid}},
	"recipes/pubsub/internal/store":     {Own: []string{"client", "recipes/internal/naming", "recipes/internal/sequence", "recipes/internal/space"}},
	"recipes/pubsub/pubsubtest":         {Own: []string{"client", "client/clienttest", "internal/testing/conformance", "recipes/pubsub"}, External: []string{etcdAPI, testify}},
	"recipes/internal/sequence":         {Own: []string{"client", "recipes/internal/retry"}},
	"recipes/queue":                     {Own: []string{"client", "internal/backoff", "recipes/internal/follow", "recipes/internal/naming", "recipes/internal/retry", "recipes/queue/internal/..."}},
	"recipes/queue/internal/schema":     {Pure: true},
	"recipes/queue/internal/scheduler":  {Pure: true, Own: []string{"recipes/queue/internal/schema"}},
	"recipes/queue/internal/store":      {Own: []string{"client", "internal/backoff", "recipes/internal/retry", "recipes/queue/internal/schema"}},
	"recipes/queue/internal/producer":   {Own: []string{"client", "recipes/internal/retry", "recipes/internal/sequence", "recipes/internal/space", "recipes/queue/internal/schema", "recipes/queue/internal/store"}},
	"recipes/queue/internal/admin":      {Own: []string{"client", "internal/backoff", "recipes/internal/follow", "recipes/internal/retry", "recipes/internal/sequence", "recipes/queue/internal/schema", "recipes/queue/internal/store"}},
	"recipes/queue/internal/worker":     {Own: []string{"client", "recipes/internal/space", "recipes/queue/internal/..."}, External: []string{uuid}},
	"recipes/queue/queuetest":           {Own: []string{"client", "client/clienttest", "internal/testing/conformance", "recipes/queue"}, External: []string{etcdAPI, protobuf, grpc, testify}},

	// The harness of the *test packages above.
	"internal/testing/conformance": {Own: []string{"api/latchkey/v1", "client", "recipes/fence"}, External: []string{etcdAPI, grpc, testify}},

	// The fault sweep and its table, on the public API alone.
	"internal/testing/sweep":      {Own: []string{"api/latchkey/v1", "client", "client/clienttest", "internal/testing/conformance", "internal/testing/refuser"}, External: []string{etcdAPI, protobuf, grpc, testify}},
	"internal/testing/sweep/rows": {Own: []string{"client", "internal/testing/sweep", "recipes/..."}, External: []string{testify}},

	// What shows a cluster, on the public API alone.
	"observe/metrics":        {External: []string{prometheus}},
	"observe/tracing":        {External: []string{otel}},
	"observe/sampler":        {Own: []string{"client", "internal/health", "internal/lastfailure", "internal/memo", "internal/readable", "recipes/pubsub", "recipes/queue"}},
	"observe/clustermetrics": {Own: []string{"observe/sampler"}, External: []string{prometheus}},
	"console": {
		Own:      []string{"client", "internal/health", "internal/httpguard", "internal/memo", "internal/readable", "internal/runbook", "observe/clustermetrics", "observe/sampler", "recipes/..."},
		External: []string{prometheus},
	},
	"cmd/internal/demo":  {Own: []string{"client", "recipes/...", "server"}},
	"internal/httpguard": {},
	"internal/httplog":   {},
	"internal/memo":      {},
	"internal/runbook":   {},
	"internal/unread":    {External: []string{sys}},
	"internal/readable":  {Own: []string{"client"}},
	"internal/health":    {Own: []string{"client"}},

	"internal/lastfailure": {Own: []string{"client"}},

	// The recipes over HTTP, on the public API alone.
	"agent": {Own: []string{"client", "internal/httpguard", "internal/unread", "recipes/election", "recipes/fence", "recipes/lock", "recipes/pubsub", "recipes/queue"}},

	// Programs.
	"cmd/latchkey": {Own: []string{"cmd/internal/cli"}},
	"cmd/internal/cli": {
		Own:      []string{"cmd/internal/cli/admin", "cmd/internal/cli/child", "cmd/internal/cli/cmdutil", "cmd/internal/cli/kv", "cmd/internal/cli/recipes", "cmd/internal/daemon"},
		External: []string{cobra, pflag},
	},
	"cmd/internal/cli/cmdutil": {Own: []string{"client", "internal/release"}, External: []string{grpc, cobra, pflag, sys, "golang.org/x/term", "golang.org/x/text"}},
	"cmd/internal/cli/child":   {Own: []string{"cmd/internal/cli/cmdutil"}, External: []string{sys}},
	"cmd/internal/cli/kv":      {Own: []string{"api/latchkey/v1", "client", "cmd/internal/cli/child", "cmd/internal/cli/cmdutil"}, External: []string{grpc, cobra, pflag}},
	"cmd/internal/cli/clitest": {Own: []string{"cmd/internal/cli/cmdutil"}, External: []string{"github.com/stretchr/testify", sys}},
	"cmd/internal/cli/recipes": {Own: []string{"client", "cmd/internal/cli/child", "cmd/internal/cli/cmdutil", "cmd/internal/push", "cmd/internal/render", "internal/lastfailure", "internal/readable", "recipes/..."}, External: []string{cobra, pflag}},
	"cmd/internal/cli/admin":   {Own: []string{"agent", "client", "console", "cmd/internal/cli/cmdutil", "cmd/internal/daemon", "cmd/internal/demo", "internal/backoff", "internal/health", "internal/httplog", "internal/release", "internal/unread", "server"}, External: []string{cobra, pflag, sys}},
	"cmd/internal/daemon": {
		Own:      []string{"api/latchkey/v1", "client", "cmd/internal/cli/cmdutil", "cmd/internal/gateway", "internal/release", "server"},
		External: []string{grpc, cobra, yaml, otel, otelgrpc},
	},
	"cmd/internal/push":   {},
	"cmd/internal/render": {Own: []string{"client", "recipes/discovery", "recipes/election"}},
	"examples/...":        {Own: []string{"client", "examples/internal/cluster", "recipes/...", "server", "server/servertest"}},
	"examples/service":    {Own: []string{"client", "console", "observe/...", "recipes/..."}, External: []string{prometheus, otel}},
	"examples/discovery":  {Own: []string{"client", "recipes/discovery", "recipes/discovery/discoverygrpc", "server"}, External: []string{grpc}},

	"internal/backoff":          {},
	"internal/loglimit":         {},
	"internal/recovery":         {},
	"internal/forever":          {},
	"internal/recipekey":        {Pure: true},
	"internal/grpcbuf":          {External: []string{protobuf, grpc}},
	"internal/testing/bubble":   {Own: []string{"internal/testing/testrun"}},
	"internal/testing/exported": {External: []string{testify}},
	"cmd/internal/careless":     {},
	"cmd/internal/gateway":      {},
	"internal/testing/inmemory": {Own: []string{"client", "server"}, External: []string{grpc, testify}},
	"internal/testing/certtest": {},
	"internal/testing/ports":    {},
	"internal/testing/refuser":  {External: []string{xnet}},
	"internal/testing/lint":     {},
	"internal/release":          {},
	"internal/testing/testrun":  {},
}

// CheckImports returns one sentence for each import of p that rules forbid,
// in the order of p.Imports. isStandard tells the standard library's packages.
func CheckImports(p Package, rules map[string]Rule, isStandard func(path string) bool) []string {
	path := relative(p.ImportPath)
	rule, ok := findRule(rules, path)
	if !ok {
		return []string{fmt.Sprintf("%s: not in the table of internal/testing/lint/imports.go; adding a package is a decision", path)}
	}
	var faults []string
	for _, imported := range p.Imports {
		var allowed bool
		switch {
		case imported == "C":
			allowed = false
		case isStandard(imported):
			allowed = !rule.Pure || !matchesPrefix(impure, imported)
		case imported == Module || strings.HasPrefix(imported, Module+"/"):
			allowed = matchesPattern(rule.Own, relative(imported)) || !rule.Pure && shared(path, relative(imported))
		default:
			allowed = matchesPrefix(rule.External, imported)
		}
		if !allowed {
			faults = append(faults, fmt.Sprintf("%s: may not import %s", path, imported))
		}
	}
	return faults
}

// shared says that imported is one of the helpers that a package may use without
// naming them in its rule.
func shared(path, imported string) bool {
	recipeHelpers := []string{
		"recipes/internal/attempt", "recipes/internal/batcher", "recipes/internal/callback", "recipes/internal/deadletter",
		"recipes/internal/follow", "recipes/internal/leasepool", "recipes/internal/report", "recipes/internal/retry",
		"recipes/internal/holder", "recipes/internal/lifecycle", "recipes/internal/paging", "recipes/internal/shared",
		"recipes/internal/isolation", "recipes/internal/stall", "recipes/internal/unhealthy",
	}
	return imported == "internal/backoff" || imported == "internal/forever" || imported == "internal/loglimit" ||
		imported == "client/hooks" || strings.HasPrefix(path, "recipes/") && slices.Contains(recipeHelpers, imported)
}

// findRule prefers the exact path over a pattern.
func findRule(rules map[string]Rule, path string) (Rule, bool) {
	if rule, ok := rules[path]; ok {
		return rule, true
	}
	for pattern, rule := range rules {
		if matchesPattern([]string{pattern}, path) {
			return rule, true
		}
	}
	return Rule{}, false
}

func relative(importPath string) string {
	return strings.TrimPrefix(strings.TrimPrefix(importPath, Module), "/")
}

// matchesPrefix says whether path is one of prefixes or stands below one.
func matchesPrefix(prefixes []string, path string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool {
		return path == prefix || strings.HasPrefix(path, prefix+"/")
	})
}

// matchesPattern is like matchesPrefix, but only patterns that end in /...
// reach below themselves.
func matchesPattern(patterns []string, path string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		if below, ok := strings.CutSuffix(pattern, "/..."); ok {
			return strings.HasPrefix(path, below+"/")
		}
		return path == pattern
	})
}
