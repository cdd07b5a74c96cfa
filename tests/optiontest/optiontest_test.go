package optiontest

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

type recorder struct{ failure string }

func (r *recorder) Errorf(format string, args ...any) { r.failure = fmt.Sprintf(format, args...) }
func (r *recorder) FailNow()                          {}

func count(_ *rand.Rand, n *int) { *n++ }

func TestCompleteNoticesAMissingOption(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "p.go"), []byte(`package p
func WithA() Option
func (Filter) applyWatch()
func withB() Option
func New(...Option) *T`), 0o600))
	g := Generator[int]{"WithA": count, "Filter": count}
	g.Complete(t, dir)

	delete(g, "Filter")
	var r recorder
	g.Complete(&r, dir)
	require.Contains(t, r.failure, "Filter")
}

func TestSeedsCoverAllSetsAndSizes(t *testing.T) {
	g := Generator[int]{"A": count, "B": count, "C": count}
	sets, sizes := make(map[string]bool), make(map[int]bool)
	for seed := range uint64(64) {
		c := NewCase(seed)
		names := g.Draw(c.Rand, new(int))
		require.Equal(t, names, g.Draw(NewCase(seed).Rand, new(int)))
		sets[fmt.Sprint(names)], sizes[c.Callers] = true, true
	}
	require.Len(t, sets, 8)
	require.True(t, sizes[minCallers] && sizes[maxCallers])
}
