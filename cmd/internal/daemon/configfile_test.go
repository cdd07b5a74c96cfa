package daemon

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/server"
)

func writeFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "f.yaml")
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// A file in the form of the sample that etcd ships, and one as JSON.
func TestConfigFile(t *testing.T) {
	yaml := `# all members of the host
name: 'a'
data-dir: /d
wal-dir:
snapshot-count: 10000
heartbeat-interval: 100
election-timeout: 1000
quota-backend-bytes: 0
listen-peer-urls: http://localhost:2380
listen-client-urls: "http://127.0.0.1:2379, http://127.0.0.1:2479"
cors:
discovery:
discovery-fallback: 'exit'
initial-cluster: a=http://localhost:2380
initial-cluster-token: 'etcd-cluster'
strict-reconfig-check: false
enable-pprof: true
proxy: 'off'
auth-token-ttl: 300
watch-progress-notify-interval: 600000000000
corrupt-check-time: 2m
auto-compaction-mode: periodic
auto-compaction-retention: "1"
log-outputs: [stderr, stdout]
cipher-suites: [
  TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
  TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384
]
client-transport-security:
  cert-file: /c
  key-file: /k
  client-cert-auth: true
  auto-tls: false
peer-transport-security:
  allowed-cn: [x, y]
  crl-file: /crl
socket-options: {reuse-address: true}
`
	want := server.Config{
		Name: "a", DataDir: "/d", HeartbeatInterval: 100 * time.Millisecond, ElectionTimeout: time.Second,
		ListenPeerURLs: []string{"http://localhost:2380"}, ListenClientURLs: []string{"http://127.0.0.1:2379", "http://127.0.0.1:2479"},
		InitialCluster: "a=http://localhost:2380", InitialClusterToken: "etcd-cluster",
		AutoCompactionMode: "periodic", AutoCompactionRetention: "1", WatchProgressInterval: 10 * time.Minute,
		ClientTLS:  server.TLS{CertFile: "/c", KeyFile: "/k", ClientCertAuth: true, CipherSuites: []string{"TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384"}},
		PeerTLS:    server.TLS{AllowedCN: []string{"x", "y"}, CRLFile: "/crl", CipherSuites: []string{"TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384"}},
		Web:        server.Web{Pprof: true},
		Membership: server.Membership{LooseReconfigCheck: true},
		Auth:       server.Auth{TokenTTL: 300 * time.Second},
		Checks:     server.Checks{CorruptInterval: 2 * time.Minute},
	}
	path := writeFile(t, yaml)
	o, err := ParseFlags([]string{"--name=b", "--config-file", path}, []string{"ETCD_DATA_DIR=/e", "HOME=/"})
	require.NoError(t, err)
	require.Equal(t, want, o.Config)
	require.Equal(t, []string{"stderr", "stdout"}, o.logOutput)
	require.Equal(t, []string{
		path + " is used, so these have no effect: --name, ETCD_DATA_DIR",
		path + ": snapshot-count has no effect: a checkpoint is written every second, whatever the number of entries",
		"cert-file or auto-tls is set, but no address for clients begins with https: they are served without TLS",
	}, o.warnings)

	path = writeFile(t, "{\n\t\"name\": \"a\", \"heartbeat-interval\": 100,\n\t\"election-timeout\": 1000, \"peer-transport-security\": {\"cert-file\": \"/c\", \"key-file\": \"/k\", \"auto-tls\": true}\n}")
	o, err = ParseFlags(nil, []string{"ETCD_CONFIG_FILE=/nothing", "LATCHKEY_CONFIG_FILE=" + path})
	require.NoError(t, err)
	require.Equal(t, server.Config{
		Name: "a", HeartbeatInterval: 100 * time.Millisecond, ElectionTimeout: time.Second,
		PeerTLS: server.TLS{CertFile: "/c", KeyFile: "/k", Auto: true},
	}, o.Config)

	o, err = ParseFlags([]string{"--config-file=" + writeFile(t, "# nothing\n")}, nil)
	require.NoError(t, err)
	require.Equal(t, server.Config{}, o.Config)
}

// The section for discovery has the form of etcd's.
func TestConfigFileDiscovery(t *testing.T) {
	o, err := ParseFlags([]string{"--config-file=" + writeFile(t, `
discovery-config:
  token: t
  client:
    endpoints: ["http://10.0.0.1:2379", "http://10.0.0.2:2379"]
    dial-timeout: 1000000000
    request-timeout: 3s
    secure:
      cacert: /ca
      insecure-transport: false
    auth: {username: u, password: p}
`)}, nil)
	require.NoError(t, err)
	require.Equal(t, server.Discovery{
		Token: "t", Endpoints: []string{"http://10.0.0.1:2379", "http://10.0.0.2:2379"}, DialTimeout: time.Second, RequestTimeout: 3 * time.Second,
		UseTLS: true, TLS: client.TLSFiles{CA: "/ca"}, Username: "u", Password: "p",
	}, o.Config.Membership.Discovery)
}

// Files that etcd starts with give the settings that etcd would use, and a warning for each key without effect.
func TestConfigFileThatEtcdTakes(t *testing.T) {
	type config = server.Config
	for _, tt := range []struct {
		text    string
		want    config
		warning string
	}{
		{"enable-pprof: yes\nstrict-reconfig-check: Off", config{Web: server.Web{Pprof: true}, Membership: server.Membership{LooseReconfigCheck: true}}, ""},
		{"name: on", config{Name: "on"}, ""},
		{"quota-backend-bytes: 8.589934592e+09", config{QuotaBytes: 8 << 30}, ""},
		{"quota-backend-bytes: 8_589_934_592", config{QuotaBytes: 8 << 30}, ""},
		{"quota-backend-bytes: 0x200000000", config{QuotaBytes: 8 << 30}, ""},
		{"watch-progress-notify-interval: 5e+09\nelection-timeout: 1000.0", config{WatchProgressInterval: 5 * time.Second, ElectionTimeout: time.Second}, ""},
		{"log-level: INFO\nproxy: off\nclient-transport-security:\n  ca-file:", config{}, ""},
		{"\ufeffName: a\r\nDATA-DIR: d \r\n", config{Name: "a", DataDir: "d"}, ""},
		{"max-concurrent-streams: 3000000000", config{}, ""},
		{"base: &b {name: a, data-dir: d}\nname: b\n<<: *b", config{Name: "b", DataDir: "d"}, `line 1: unknown key "base" has no effect`},
		{"name: a\nname: b", config{Name: "b"}, `line 2: key "name" is there twice; the last value counts`},
		{"name: a\ndata_dir: d", config{Name: "a"}, `line 2: unknown key "data_dir" has no effect, did you mean "data-dir"?`},
		{"initial-cluster-state: NEW", config{InitialClusterState: "new"}, ""},
		{"", config{}, "has no settings"},
		{"metrics: all", config{}, "the default, basic, applies"},
		{"snapshot-count: 18446744073709551615", config{}, "snapshot-count has no effect"},
		{"max-request-bytes: 104857600", config{MaxRequestBytes: 64 << 20}, "has no effect above 67108864"},
		{"name: a\ninitial-cluster: default=http://localhost:2380", config{Name: "a"}, "founds a cluster alone"},
		{"debug: false", config{}, `line 1: unknown key "debug" has no effect`},
		{"config-file: x", config{}, `line 1: unknown key "config-file" has no effect`},
		{"experimental-corrupt-check-time: 1", config{}, `has no effect, did you mean "corrupt-check-time"?`},
		{"client-transport-security:\n  cert-fil: x", config{}, `line 2: unknown key "cert-fil" in client-transport-security has no effect, did you mean "cert-file"?`},
		{"discovery-config:\n  client:\n    secure: {cacrt: x}", config{}, `line 3: unknown key "cacrt" in discovery-config.client.secure has no effect`},
		{"discovery: http://127.0.0.1:1/token", config{}, "discovery has no effect: etcd has dropped discovery by its v2 API"},
		{"discovery-fallback: proxy", config{}, "discovery-fallback proxy has no effect"},
		{"grpc-keepalive-min-time: 0", config{}, `grpc-keepalive-min-time "0ns" has no effect: the default, 1s, applies`},
		{"max-concurrent-streams: 0", config{}, "the default, 4294967295, applies"},
		{"bcrypt-cost: 99", config{}, "the default, 10, applies"},
		{"grpc-keepalive-interval: -1", config{}, `grpc-keepalive-interval "-1ns" has no effect: the default, 2h, applies`},
		{
			"auto-compaction-mode: revision\nauto-compaction-retention: 5m", config{AutoCompactionMode: "revision", AutoCompactionRetention: "0"},
			"auto-compaction-retention 5m has no effect",
		},
	} {
		o, err := ParseFlags([]string{"--config-file=" + writeFile(t, tt.text)}, nil)
		require.NoError(t, err, tt.text)
		require.Equal(t, tt.want, o.Config, tt.text)
		if tt.warning == "" {
			require.Empty(t, o.warnings, tt.text)
			continue
		}
		require.Len(t, o.warnings, 1, tt.text)
		require.Contains(t, o.warnings[0], tt.warning)
	}
	_, err := ParseFlags([]string{"--config-file=" + writeFile(t, "quota-backend-bytes: 1.5")}, nil)
	require.ErrorContains(t, err, `quota-backend-bytes "1.5": must be a whole number of bytes`)
}

func TestConfigFileErrors(t *testing.T) {
	tests := []struct{ text, want string }{
		{"peer-transport-security: yes", `line 1: keys and values are expected here, as in: name: a`},
		{"name: [[a]]", `line 1: name is not a list of texts`},
		{"name: {a: b}", `line 1: name has no keys below it`},
		{"&a {<<: *a}", `line 1: too many mappings`},
		{"- a", `line 1: keys and values are expected here, as in: name: a`},
		{"name: 'a", `yaml: found unexpected end of stream`},
		{strings.Repeat("#", configFileMax+1), "is larger than 1048576 bytes"},
	}
	for _, tt := range tests {
		path := writeFile(t, tt.text)
		_, err := ParseFlags([]string{"--config-file=" + path}, nil)
		require.ErrorContains(t, err, "--config-file "+path+": "+tt.want)
		require.Equal(t, cmdutil.ExitUsage, cmdutil.CodeOf(err))
	}
	_, err := ParseFlags(nil, []string{"ETCD_CONFIG_FILE=/no/such"})
	require.EqualError(t, err, "ETCD_CONFIG_FILE /no/such: open /no/such: no such file or directory")
	path := writeFile(t, "max-txn-ops: many")
	_, err = ParseFlags([]string{"--config-file=" + path}, nil)
	require.EqualError(t, err, path+`: max-txn-ops "many": is not a whole number above 0`)
}

// FuzzConfigFile: whatever stands in the file gives settings that exist, or
// an error.
func FuzzConfigFile(f *testing.F) {
	f.Add("name: a\nclient-transport-security: {cert-file: x}\n")
	f.Add("a: &x [1]\nname: *x\n<<: *x")
	f.Add("{\"name\": null}")
	f.Fuzz(func(t *testing.T, text string) {
		given, _, err := parseConfigFile("f", []byte(text))
		if err != nil {
			return
		}
		for name := range given {
			_, ok := findFlag(name)
			require.True(t, ok, name)
		}
	})
}

// The file in docs/deploy.md is one that a member takes; only its TLS is
// not tried here.
func TestConfigFileOfTheDocumentation(t *testing.T) {
	doc, err := os.ReadFile(filepath.Join("..", "..", "..", "docs", "deploy.md"))
	require.NoError(t, err)
	_, rest, _ := strings.Cut(string(doc), "```yaml\n")
	text, _, ok := strings.Cut(rest, "```")
	require.True(t, ok)
	o, err := ParseFlags([]string{"--config-file=" + writeFile(t, strings.ReplaceAll(text, "https://", "http://"))}, nil)
	require.NoError(t, err)
	require.Equal(t, "etcd-0-8", o.Config.Name)
	require.True(t, o.Config.PeerTLS.ClientCertAuth)
	require.Equal(t, "/etc/latchkey/ca.crt", o.Config.PeerTLS.TrustedCAFile)
}

func TestSafeguardsApplyBesideAConfigFile(t *testing.T) {
	strict := server.Membership{FoundWithMajority: false, MaxClusterVersion: 4}
	for _, yaml := range []string{
		"name: a",
		"wait-for-all-founders: false\nmax-cluster-version: 5",
		"wait-for-all-founders: true\nmax-cluster-version: 0",
	} {
		args := []string{"--config-file", writeFile(t, yaml), "--max-cluster-version=4"}
		o, err := ParseFlags(args, []string{"LATCHKEY_WAIT_FOR_ALL_FOUNDERS=true"})
		require.NoError(t, err, yaml)
		require.Equal(t, strict, o.Config.Membership, yaml)
		require.Empty(t, o.warnings, yaml)
	}

	path := writeFile(t, "wait-for-all-founders: true\nmax-cluster-version: 4")
	for _, version := range []string{"0", "5"} {
		o, err := ParseFlags([]string{"--config-file", path, "--wait-for-all-founders=false"}, []string{"ETCD_MAX_CLUSTER_VERSION=" + version})
		require.NoError(t, err)
		require.Equal(t, strict, o.Config.Membership)
		require.Equal(t, []string{path + " is used, so these have no effect: --wait-for-all-founders, ETCD_MAX_CLUSTER_VERSION"}, o.warnings)
	}
	_, err := ParseFlags([]string{"--config-file", path, "--max-cluster-version=four"}, nil)
	require.ErrorContains(t, err, `--max-cluster-version "four"`)
}

func TestFoundingWithAMajorityNeedsTheSetting(t *testing.T) {
	const off = "--wait-for-all-founders=false"
	silent := "--config-file=" + writeFile(t, "name: a")
	for name, tt := range map[string]struct {
		args, environ []string
		majority      bool
	}{
		"no setting":                      {},
		"a silent file":                   {args: []string{silent}},
		"switched on":                     {args: []string{"--wait-for-all-founders"}},
		"a flag":                          {args: []string{off}, majority: true},
		"a variable":                      {environ: []string{"LATCHKEY_WAIT_FOR_ALL_FOUNDERS=false"}, majority: true},
		"a file":                          {args: []string{"--config-file=" + writeFile(t, "wait-for-all-founders: false")}, majority: true},
		"a flag beside a silent file":     {args: []string{silent, off}, majority: true},
		"a variable beside a silent file": {args: []string{silent}, environ: []string{"ETCD_WAIT_FOR_ALL_FOUNDERS=false"}, majority: true},
	} {
		o, err := ParseFlags(tt.args, tt.environ)
		require.NoError(t, err, name)
		require.Equal(t, server.Membership{FoundWithMajority: tt.majority}, o.Config.Membership, name)
		require.Empty(t, o.warnings, name)
	}
}
