package cmdutil

import (
	"fmt"
	"io"
	"runtime"
	"runtime/debug"

	"github.com/latchkey-go/latchkey/internal/release"
)

// EtcdVersion is the release of etcd whose API and flags these are; the members
// report it as well.
const EtcdVersion = "3.7.5"

// PrintVersion is for people.
func PrintVersion(w io.Writer) error {
	_, err := fmt.Fprintf(w, "latchkey %s, with the API of etcd %s\n%s %s/%s\ncluster versions 1 to %d\n",
		release.Version, EtcdVersion, runtime.Version(), runtime.GOOS, runtime.GOARCH, release.Current.ClusterVersion)
	return err
}

// PrintVersions is for --version, which programs that run etcd ask for: they
// read its lines, and ours comes behind them.
func PrintVersions(w io.Writer) error {
	_, err := fmt.Fprintf(w, "etcd Version: %s\nGit SHA: %s\nGo Version: %s\nGo OS/Arch: %s/%s\nLatchkey Version: %s\n",
		EtcdVersion, revision(), runtime.Version(), runtime.GOOS, runtime.GOARCH, release.Version)
	return err
}

// revision is the commit that the program was built from, if the build knew.
func revision() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, s := range info.Settings {
			if s.Key == "vcs.revision" && len(s.Value) >= 9 {
				return s.Value[:9]
			}
		}
	}
	return "unknown"
}
