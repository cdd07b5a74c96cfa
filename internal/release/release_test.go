package release

import (
	"os"
	"regexp"
	"runtime/debug"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestVersionOf(t *testing.T) {
	for built, want := range map[string]string{
		"v1.2.3":                             "1.2.3",
		"v0.0.0-20261225210000-29655fe00000": Current.Version + "+29655fe00000",
		"v0.2.1-0.20261225210000-29655fe00000+dirty": Current.Version + "+29655fe00000.dirty",
		"(devel)": Current.Version,
		"":        Current.Version,
	} {
		ours, theirs := debug.Module{Path: module, Version: built}, debug.Module{Path: "example.com/app", Version: "v9.9.9"}
		require.Equal(t, want, versionOf(&debug.BuildInfo{Main: ours}, true))
		require.Equal(t, want, versionOf(&debug.BuildInfo{Main: theirs, Deps: []*debug.Module{&theirs, &ours}}, true))
	}
	require.Equal(t, Current.Version, versionOf(nil, false))
}

func TestChangelogHasEachRelease(t *testing.T) {
	changelog, err := os.ReadFile("../../CHANGELOG.md")
	require.NoError(t, err)
	var want, sections []string
	for _, r := range slices.Backward(append(slices.Clone(Earlier), Current)) {
		want = append(want, r.Version)
	}
	for _, match := range regexp.MustCompile(`(?m)^## (\S+)`).FindAllSubmatch(changelog, -1) {
		sections = append(sections, string(match[1]))
	}
	require.Equal(t, want, sections)
}
