package chaos_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-go/latchkey/interop/internal/manual"
)

// procedures runs the commands of the part "Compose" of docs/containers.md.
type procedures struct {
	e        *engine
	prelude  string
	sections map[string][]string // the blocks of commands that have not run yet, by heading
}

func newProcedures(t *testing.T, e *engine) *procedures {
	t.Helper()
	part := manual.Read(t, filepath.Join(e.root, "docs", "containers.md")).Find(t, "Compose")

	dir := t.TempDir() // the commands write a file
	require.NoError(t, os.Symlink(filepath.Join(e.root, "deploy"), filepath.Join(dir, "deploy")))
	p := &procedures{e: e, sections: make(map[string][]string), prelude: fmt.Sprintf("set -eu; cd %q\n", dir)}
	if e.compose[0] == "docker-compose" {
		p.prelude += `docker() { if [ "$1" = compose ]; then shift; docker-compose "$@"; else command docker "$@"; fi; }` + "\n"
	}
	p.prelude += part.Blocks("sh")[0]
	for _, section := range part.Subsections {
		p.sections[section.Heading] = section.Blocks("sh")
	}
	return p
}

// take returns the blocks of a section, which then counts as run.
func (p *procedures) take(heading string) []string {
	p.e.t.Helper()
	blocks := p.sections[heading+" with Compose"]
	require.NotEmpty(p.e.t, blocks, heading)
	delete(p.sections, heading+" with Compose")
	return blocks
}

func (p *procedures) run(ctx context.Context, blocks []string) {
	p.e.t.Helper()
	for _, block := range blocks {
		p.e.t.Logf("%s%s", block, p.e.must(ctx, "sh", "-c", p.prelude+block))
	}
}

// shrink puts the id of e into the commands, and repeats the first step while it is refused, as the manual says.
func (p *procedures) shrink(ctx context.Context, id uint64) {
	p.e.t.Helper()
	blocks := p.take("Shrink")
	remove := strings.Replace(blocks[0], " ID\n", fmt.Sprintf(" %x\n", id), 1)
	p.e.eventually(ctx, "e is removed", func() bool {
		out, err := p.e.output(ctx, "sh", "-c", p.prelude+remove)
		require.True(p.e.t, err == nil || strings.Contains(out, "unhealthy cluster"), out)
		return err == nil
	})
	p.run(ctx, blocks[1:])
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
	p, h := newProcedures(t, e), &history{e: e}

	p.run(ctx, p.take("Start"))
	founders := h.check(ctx, "started", 3)
	roots := filepath.Join(t.TempDir(), "roots")
	e.must(ctx, "docker", "cp", e.container(ctx, "a")+":/etc/ssl/certs/ca-certificates.crt", roots)
	pem, err := os.ReadFile(roots)
	require.NoError(t, err)
	require.Contains(t, string(pem), "BEGIN CERTIFICATE")

	p.run(ctx, p.take("Replace a member"))
	require.NotEqual(t, founders["c"], h.check(ctx, "replaced", 3)["c"])
	p.run(ctx, p.take("Grow"))
	p.shrink(ctx, h.check(ctx, "grown", 5)["e"])
	h.check(ctx, "shrunk", 4)

	p.run(ctx, p.take("Take a snapshot out"))
	saved := len(h.keys)
	h.check(ctx, "after the snapshot", 4)
	restore := p.take("Restore")
	for range 2 {
		p.run(ctx, restore)
		h.keys = h.keys[:saved]
		h.check(ctx, "restored", 3)
	}
	spare := e.run(ctx, append(e.compose, "run", "--rm", "-T", "d", "doctor", "/var/lib/latchkey")...)
	require.Contains(t, spare, "holds no member")

	_, err = dial(t, e.endpoints["a"]).Get(ctx, "restored") // so the survivor has the last write
	require.NoError(t, err)
	e.must(ctx, append(e.compose, "kill", "b", "c")...)
	p.run(ctx, p.take("Recover from a lost majority"))
	h.check(ctx, "recovered", 3)
	require.Empty(t, p.sections, "procedures that did not run")
}
