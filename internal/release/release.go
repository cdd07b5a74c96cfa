// Package release names this build and the earlier releases. releases.txt is the one place that maps versions to commits;
// the scripts in .ci read it too.
package release

import (
	_ "embed" // for releases.txt
	"fmt"
	"regexp"
	"runtime/debug"
	"strings"
)

// Release is one line of releases.txt.
type Release struct {
	Version        string
	Commit         string // "-" for Current
	ClusterVersion int    // the highest that it supports
}

//go:embed releases.txt
var table string

var (
	releases = parse(table)
	// Earlier are the releases whose data must open with this one, oldest first. The last of them may run beside it.
	Earlier = releases[:len(releases)-1]
	// Current is this release.
	Current = releases[len(releases)-1]
)

func parse(table string) (all []Release) {
	for line := range strings.Lines(table) {
		if strings.HasPrefix(line, "#") {
			continue
		}
		var r Release
		if _, err := fmt.Sscan(line, &r.Version, &r.Commit, &r.ClusterVersion); err != nil {
			panic(fmt.Sprintf("releases.txt: line %q: %v", line, err))
		}
		all = append(all, r)
	}
	return all
}

// Version is the version of this build: its tag without the "v", or else Current's, with the commit if the go command
// recorded one, as in "X.Y.Z+29655fe00000".
var Version = versionOf(debug.ReadBuildInfo())

const module = "github.com/latchkey-go/latchkey"

// pseudoVersion matches the end of the version that the go command gives to a commit without a tag.
var pseudoVersion = regexp.MustCompile(`\d{14}-([0-9a-f]{12})(\+dirty)?$`)

func versionOf(info *debug.BuildInfo, ok bool) string {
	if !ok {
		return Current.Version
	}
	for _, m := range append([]*debug.Module{&info.Main}, info.Deps...) { // a dependency in a program that embeds a member
		if m.Path != module || m.Replace != nil || !strings.HasPrefix(m.Version, "v") {
			continue
		}
		if match := pseudoVersion.FindStringSubmatch(m.Version); match != nil {
			return Current.Version + "+" + match[1] + strings.Replace(match[2], "+", ".", 1)
		}
		return m.Version[1:]
	}
	return Current.Version
}
