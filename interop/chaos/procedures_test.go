package chaos_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
)

var shellBlock = regexp.MustCompile("(?s)```sh\n(.*?)```")

// manual runs the commands of the part "Compose" of docs/containers.md.
type manual struct {
	e        *engine
	prelude  string
	sections map[string][]string // the blocks of commands that have not run yet, by heading
}

func newManual(t *testing.T, e *engine) *manual {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(e.root, "docs", "containers.md"))
	require.NoError(t, err)
	_, part, _ := strings.Cut(string(text), "\n## Compose\n")
	part, _, _ = strings.Cut(part, "\n## ")
	sections := strings.Split(part, "\n### ")

	dir := t.TempDir() // the commands write a file
	require.NoError(t, os.Symlink(filepath.Join(e.root, "deploy"), filepath.Join(dir, "deploy")))
	m := &manual{e: e, sections: make(map[string][]string), prelude: fmt.Sprintf("set -eu; cd %q\n", dir)}
	if e.compose[0] == "docker-compose" {
		m.prelude += `docker() { if [ "$1" = compose ]; then shift; docker-compose "$@"; else command docker "$@"; fi; }` + "\n"
	}
	m.prelude += shellBlock.FindStringSubmatch(sections[0])[1]
	for _, section := range sections[1:] {
		heading, _, _ := strings.Cut(section, "\n")
		for _, block := range shellBlock.FindAllStringSubmatch(section, -1) {
			m.sections[heading] = append(m.sections[heading], block[1])
		}
	}
	return m
}

// take returns the blocks of a section, which then counts as run.
func (m *manual) take(heading string) []string {
	m.e.t.Helper()
	blocks := m.sections[heading+" with Compose"]
	require.NotEmpty(m.e.t, blocks, heading)
	delete(m.sections, heading+" with Compose")
	return blocks
}

func (m *manual) run(ctx context.Context, blocks []string) {
	m.e.t.Helper()
	for _, block := range blocks {
		m.e.t.Logf("%s%s", block, m.e.must(ctx, "sh", "-c", m.prelude+block))
	}
}

// shrink puts the id of e into the commands, and repeats the first step while it is refused, as the manual says.
func (m *manual) shrink(ctx context.Context, id uint64) {
	m.e.t.Helper()
	blocks := m.take("Shrink")
	remove := strings.Replace(blocks[0], " ID\n", fmt.Sprintf(" %x\n", id), 1)
	m.e.eventually(ctx, "e is removed", func() bool {
		out, err := m.e.output(ctx, "sh", "-c", m.prelude+remove)
		require.True(m.e.t, err == nil || strings.Contains(out, "unhealthy cluster"), out)
		return err == nil
	})
	m.run(ctx, blocks[1:])
}

// history writes keys, and checks that the cluster has exactly those that it should.
type history struct {
	e        *engine
	keys     []string // in the order of their writes
	revision int64
}

// check compares a, b and c with the history, and writes a key. It returns the voters' ids by name.
func (h *history) check(ctx context.Context, key string, voters int) map[string]uint64 {
	t := h.e.t
	t.Helper()
	var c *clientv3.Client
	for _, member := range members {
		c = dial(t, h.e.endpoints[member])
		got, err := c.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithSort(clientv3.SortByModRevision, clientv3.SortAscend))
		require.NoError(t, err, member)
		var keys []string
		for _, kv := range got.Kvs {
			keys = append(keys, string(kv.Key))
		}
		require.Equal(t, h.keys, keys, "%s, %s", member, key)
	}
	put, err := c.Put(ctx, key, "")
	require.NoError(t, err)
	require.Greater(t, put.Header.Revision, h.revision)
	h.revision = put.Header.Revision
	h.keys = append(h.keys, key)

	list, err := c.MemberList(ctx)
	require.NoError(t, err)
	ids := make(map[string]uint64)
	for _, m := range list.Members {
		require.False(t, m.IsLearner, m.Name)
		ids[m.Name] = m.ID
	}
	require.Len(t, list.Members, voters)
	return ids
}

// TestComposeProcedures follows the manual with the image: one history survives all of its procedures.
func TestComposeProcedures(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), containersTimeout)
	defer cancel()
	e := newEngine(ctx, t)
	m, h := newManual(t, e), &history{e: e}

	m.run(ctx, m.take("Start"))
	founders := h.check(ctx, "started", 3)
	roots := filepath.Join(t.TempDir(), "roots")
	e.must(ctx, "docker", "cp", e.container(ctx, "a")+":/etc/ssl/certs/ca-certificates.crt", roots)
	pem, err := os.ReadFile(roots)
	require.NoError(t, err)
	require.Contains(t, string(pem), "BEGIN CERTIFICATE")

	m.run(ctx, m.take("Replace a member"))
	require.NotEqual(t, founders["c"], h.check(ctx, "replaced", 3)["c"])
	m.run(ctx, m.take("Grow"))
	m.shrink(ctx, h.check(ctx, "grown", 5)["e"])
	h.check(ctx, "shrunk", 4)

	m.run(ctx, m.take("Take a snapshot out"))
	saved := len(h.keys)
	h.check(ctx, "after the snapshot", 4)
	restore := m.take("Restore")
	for range 2 {
		m.run(ctx, restore)
		h.keys = h.keys[:saved]
		h.check(ctx, "restored", 3)
	}
	spare := e.run(ctx, append(e.compose, "run", "--rm", "-T", "d", "doctor", "/var/lib/latchkey")...)
	require.Contains(t, spare, "holds no member")

	_, err = dial(t, e.endpoints["a"]).Get(ctx, "restored") // so the survivor has the last write
	require.NoError(t, err)
	e.must(ctx, append(e.compose, "kill", "b", "c")...)
	m.run(ctx, m.take("Recover from a lost majority"))
	h.check(ctx, "recovered", 3)
	require.Empty(t, m.sections, "procedures that did not run")
}
