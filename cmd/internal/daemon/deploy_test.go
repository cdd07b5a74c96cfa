package daemon

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/latchkey-go/latchkey/console"
	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func deployFile(t *testing.T, elements ...string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(append([]string{"..", "..", "..", "deploy"}, elements...)...))
	require.NoError(t, err)
	return string(text)
}

// documents parses a file of YAML documents.
func documents(t *testing.T, text string) []map[string]any {
	t.Helper()
	var all []map[string]any
	decoder := yaml.NewDecoder(strings.NewReader(text))
	for {
		var one map[string]any
		err := decoder.Decode(&one)
		if errors.Is(err, io.EOF) {
			return all
		}
		require.NoError(t, err)
		all = append(all, one)
	}
}

// Every variable and flag in deploy/ is one that a member knows and that has
// an effect.
func TestDeploySettingsExist(t *testing.T) {
	variable := regexp.MustCompile(`\b(?:ETCD|LATCHKEY)_[A-Z0-9_]+\b`)
	flag := regexp.MustCompile(`--[a-z][a-z0-9-]+`)
	// What docker, kubectl and the rest are called with, client commands, and
	// variables of compose.yaml and of clients.
	others := strings.Fields(`--detach --wait --volumes --timeout --endpoints --now --chown --interval --start-period --retries
		--cluster --listen --read-only --allow-host
		LATCHKEY_CACERT LATCHKEY_CONSOLE_ALLOW_ANONYMOUS LATCHKEY_ENDPOINTS LATCHKEY_IMAGE LATCHKEY_PORT_A LATCHKEY_PORT_B LATCHKEY_PORT_C`)
	seen := 0
	require.NoError(t, filepath.WalkDir(filepath.Join("..", "..", "..", "deploy"), func(path string, entry os.DirEntry, err error) error {
		if err != nil || entry.IsDir() || strings.HasSuffix(path, ".go") {
			return err
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		for _, word := range append(variable.FindAllString(string(text), -1), flag.FindAllString(string(text), -1)...) {
			if slices.Contains(others, word) {
				continue
			}
			name := strings.TrimPrefix(word, "--")
			for _, prefix := range envPrefixes {
				if suffix, ok := strings.CutPrefix(word, prefix); ok {
					name = strings.ToLower(strings.ReplaceAll(suffix, "_", "-"))
				}
			}
			f, ok := findFlag(name)
			require.True(t, ok, "%s: %s", path, word)
			require.NotNil(t, f.set, "%s: %s has no effect", path, word)
			seen++
		}
		return nil
	}))
	require.Greater(t, seen, 40)
}

// The environment file is one that a member starts with, without a warning.
func TestDeployEnvironmentFile(t *testing.T) {
	var environ []string
	for line := range strings.Lines(deployFile(t, "systemd", "latchkey.env")) {
		if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "#") {
			environ = append(environ, strings.ReplaceAll(line, `"`, ""))
		}
	}
	o, err := ParseFlags(nil, environ)
	require.NoError(t, err)
	require.Equal(t, "etcd-0-8", o.Config.Name)
	for _, w := range o.warnings {
		require.Contains(t, w, "has no TLS")
	}
}

func TestDeployCompose(t *testing.T) {
	file := documents(t, deployFile(t, "compose.yaml"))
	require.Len(t, file, 1)
	services, ok := file[0]["services"].(map[string]any)
	require.True(t, ok)
	require.Len(t, services, 5)
	for name, s := range services {
		service, ok := s.(map[string]any)
		require.True(t, ok)
		require.Equal(t, true, service["read_only"], name)
		require.Equal(t, []any{"ALL"}, service["cap_drop"], name)
		require.Contains(t, service, "healthcheck", name)
		environment, ok := service["environment"].(map[string]any)
		require.True(t, ok)
		var environ []string
		for key, value := range environment {
			text, ok := value.(string)
			require.True(t, ok)
			if _, otherwise, ok := strings.Cut(strings.TrimSuffix(text, "}"), ":-"); ok { // ${VARIABLE:-otherwise}
				text = otherwise
			}
			environ = append(environ, key+"="+text)
		}
		o, err := ParseFlags(nil, environ)
		require.NoError(t, err)
		require.Equal(t, name, o.Config.Name)
		require.Contains(t, o.Config.InitialCluster, name+"="+o.Config.AdvertisePeerURLs[0])
		require.GreaterOrEqual(t, limitMiB(t, fmt.Sprint(service["mem_limit"]), "g"), neededMemoryMiB(o.Config), name)
	}
}

// limitMiB converts a memory limit in GiB, which a file writes with this suffix.
func limitMiB(t *testing.T, limit, suffix string) int64 {
	t.Helper()
	var gib int64
	_, err := fmt.Sscanf(limit, "%d"+suffix, &gib)
	require.NoError(t, err, limit)
	return gib << 10
}

func TestDeployKubernetes(t *testing.T) {
	text := deployFile(t, "kubernetes", "latchkey.yaml")
	kinds := make(map[any]int)
	for _, d := range documents(t, text) {
		require.Contains(t, d, "apiVersion")
		require.Contains(t, d, "metadata")
		kinds[d["kind"]]++
	}
	require.Equal(t, map[any]int{"Service": 2, "PodDisruptionBudget": 1, "NetworkPolicy": 1, "StatefulSet": 1}, kinds)

	var set struct {
		Spec struct {
			Replicas int
			Template struct {
				Spec struct {
					Containers []struct {
						Image     string
						Env       []struct{ Name, Value string }
						Resources struct{ Requests, Limits struct{ Memory string } }
					}
				}
			}
		}
	}
	require.NoError(t, yaml.Unmarshal([]byte(text[strings.LastIndex(text, "\n---\n"):]), &set))
	pod := strings.NewReplacer("$(POD_NAME)", "latchkey-1", "$(POD_NAMESPACE)", "default")
	container := set.Spec.Template.Spec.Containers[0]
	require.Equal(t, "latchkey:"+release.Current.Version, container.Image)
	var environ []string
	for _, v := range container.Env {
		environ = append(environ, v.Name+"="+pod.Replace(v.Value))
	}
	o, err := ParseFlags(nil, environ)
	require.NoError(t, err)
	require.Equal(t, "latchkey-1", o.Config.Name)
	require.Contains(t, o.Config.InitialCluster, "latchkey-1="+o.Config.AdvertisePeerURLs[0]+",")
	quota, _ := o.Config.SpaceLimits()
	responses, _ := findFlag("response-memory-bytes")
	responseBytes, err := parseInteger(responses.fallback)
	require.NoError(t, err)
	require.Equal(t, fmt.Sprintf("%dMi", (quota*3/2+3*responseBytes)>>20+128), container.Resources.Requests.Memory, "as the manual advises")
	require.GreaterOrEqual(t, limitMiB(t, container.Resources.Limits.Memory, "Gi"), neededMemoryMiB(o.Config))
	require.Equal(t, set.Spec.Replicas, strings.Count(o.Config.InitialCluster, "="))
	for _, w := range o.warnings {
		require.Contains(t, w, "has no TLS")
	}
}

func TestDeployUnit(t *testing.T) {
	unit := deployFile(t, "systemd", "latchkey.service")
	for _, line := range []string{
		"NoNewPrivileges=yes", "ProtectSystem=strict", "Restart=on-failure", "DynamicUser=yes", "LimitNOFILE=65536",
		"EnvironmentFile=/etc/latchkey/latchkey.env", "ExecStart=/usr/local/bin/latchkey server",
		"RequiresMountsFor=/var/lib/private/latchkey",
	} {
		require.Contains(t, unit, "\n"+line+"\n")
	}
	require.NotContains(t, unit, "RestartPreventExitStatus", "a panic has the exit status of a wrong setting")
}

// systemd requires that the unit's program exists, so a shell takes its place.
func TestSystemdAcceptsTheUnit(t *testing.T) {
	analyze := testrun.Program(t, "systemd-analyze")
	unit := deployFile(t, "systemd", "latchkey.service")
	path := filepath.Join(t.TempDir(), "latchkey.service")
	require.NoError(t, os.WriteFile(path, []byte(strings.ReplaceAll(unit, "/usr/local/bin/latchkey", "/bin/sh")), 0o600))
	out, err := exec.CommandContext(t.Context(), analyze, "verify", path).CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.NotContains(t, string(out), "latchkey.service", "%s", out)
}

var (
	metricName = regexp.MustCompile(`\b(?:up|(?:etcd|grpc|process|latchkey|go)_[a-z0-9_]+)\b`)
	labelList  = regexp.MustCompile(`\{[^}]*\}|(?:by|on) \([^)]*\)`)
	labelName  = regexp.MustCompile(`[{(,] ?([A-Za-z_]+)`)
)

// exportedMetrics scrapes three members and a console, and returns the labels of each metric.
func exportedMetrics(t *testing.T) (labels map[string][]string) {
	bubble.Test(t, func(t *testing.T) { labels = scrapeNewCluster(t) })
	return labels
}

func scrapeNewCluster(t *testing.T) map[string][]string {
	t.Helper()
	backups := t.TempDir()
	ctx, cluster := t.Context(), servertest.Three(t, func(c *server.Config) { c.Backups.Dir, c.PeerTLS.Auto = backups, true })
	c := cluster.Client()
	require.NoError(t, c.SetQuota(ctx, "shop/", 64<<20))
	shop := c.Namespace("shop/")
	_, queueErr := queue.Open[int](ctx, shop, "jobs")
	topic, topicErr := pubsub.Open[int](ctx, shop, "events", pubsub.Unlimited())
	require.NoError(t, errors.Join(queueErr, topicErr))
	require.NoError(t, topic.Group("g").Seek(ctx, pubsub.Earliest()))
	_, err := topic.Publish(ctx, 1)
	require.NoError(t, err)
	for _, err := range topic.Subscribe(ctx, pubsub.Durable("archive", pubsub.Earliest())) {
		require.NoError(t, err)
		break
	}
	_, err = lock.New(shop, "db").Acquire(ctx)
	require.NoError(t, err)
	albums, err := batch.Open[int](ctx, shop, "albums")
	require.NoError(t, err)
	require.NoError(t, albums.Start(ctx, "summer", 0, func(*batch.Batch) error { return nil }))
	ui := console.New(c, console.Config{})
	defer ui.Close()
	web := &httptest.Server{Listener: memnet.Listen(t), Config: &http.Server{Handler: ui}}
	web.Start()
	defer web.Close()
	scraper := &http.Client{Transport: &http.Transport{DialContext: memnet.DialContext, DisableKeepAlives: true}}

	labels := map[string][]string{"up": nil} // Prometheus adds it
	// These exist only during an incident. TestIncidents of package console scrapes them.
	labels["latchkey_election_leaderless"] = nil
	labels["latchkey_service_down"] = nil
	// A member has the counters of RPCs only once it has served one.
	for _, address := range append([]string{web.Listener.Addr().String()}, cluster.Endpoints()...) {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+"/metrics", nil)
		require.NoError(t, err)
		res, err := scraper.Do(req)
		require.NoError(t, err)
		text, err := io.ReadAll(res.Body)
		require.NoError(t, errors.Join(err, res.Body.Close()))
		for _, series := range regexp.MustCompile(`(?m)^(\w+)(\{.*\})?`).FindAllStringSubmatch(string(text), -1) {
			labels[series[1]] = append(labels[series[1]], labelsIn(series[2])...)
		}
	}
	return labels
}

func labelsIn(text string) (names []string) {
	for _, list := range labelList.FindAllString(text, -1) {
		for _, match := range labelName.FindAllStringSubmatch(list, -1) {
			names = append(names, match[1])
		}
	}
	return names
}

// checkExpression checks that the metrics and labels of a query are exported.
func checkExpression(t *testing.T, exported map[string][]string, expression string) {
	t.Helper()
	names := metricName.FindAllString(labelList.ReplaceAllString(expression, ""), -1)
	require.NotEmpty(t, names, expression)
	labels := []string{"job", "instance"}
	for _, name := range names {
		own, ok := exported[name]
		assert.True(t, ok, "%s is not exported", name)
		labels = append(labels, own...)
	}
	assert.Subset(t, labels, labelsIn(expression), expression)
}

func TestDeployAlerts(t *testing.T) {
	var file struct {
		Groups []struct {
			Name  string
			Rules []struct {
				Alert, Expr, For    string
				Labels, Annotations map[string]string
			}
		}
	}
	exported := exportedMetrics(t)
	for _, name := range []string{"alerts.yaml", "recipes.yaml"} {
		decoder := yaml.NewDecoder(strings.NewReader(deployFile(t, "prometheus", name)))
		decoder.KnownFields(true)
		require.NoError(t, decoder.Decode(&file))
		require.Len(t, file.Groups, 1)
		for _, r := range file.Groups[0].Rules {
			require.Regexp(t, `^(warning|critical|\{\{ if [^}]+\}\}critical\{\{ else \}\}warning\{\{ end \}\})$`, r.Labels["severity"], r.Alert)
			require.NotEmpty(t, r.Annotations["summary"], r.Alert)
			require.NotEmpty(t, r.Annotations["description"], r.Alert)
			checkExpression(t, exported, r.Expr)
		}
	}
}

func TestDeployDashboard(t *testing.T) {
	var dashboard struct {
		Panels []struct {
			Title   string
			GridPos struct{ H, W, X, Y int }
			Targets []struct{ Expr string }
		}
	}
	require.NoError(t, json.Unmarshal([]byte(deployFile(t, "grafana", "latchkey.json")), &dashboard))
	require.Greater(t, len(dashboard.Panels), 10)
	exported := exportedMetrics(t)
	for _, p := range dashboard.Panels {
		require.NotEmpty(t, p.Targets, p.Title)
		require.LessOrEqual(t, p.GridPos.X+p.GridPos.W, 24, p.Title)
		for _, target := range p.Targets {
			checkExpression(t, exported, target.Expr)
		}
	}
}
