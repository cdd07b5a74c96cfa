package cmdutil

import (
	"fmt"
	"io"
	"runtime"
	"runtime/debug"
	"strings"
)

// Version is the module version that the go command recorded in the program, without its "v".
var Version = versionOf(debug.ReadBuildInfo())

// develVersion stands in for the version in builds that record none, such as those of go run.
const develVersion = "0.1.0-dev"

func versionOf(info *debug.BuildInfo, ok bool) string {
	if !ok || !strings.HasPrefix(info.Main.Version, "v") {
		return develVersion
	}
	return info.Main.Version[1:]
}

// EtcdVersion is the release of etcd whose API and flags these are; the members
// report it as well.
const EtcdVersion = "3.7.3"

// PrintVersion is for people.
func PrintVersion(w io.Writer) error {
	_, err := fmt.Fprintf(w, "latchkey %s, with the API of etcd %s\n%s %s/%s\n",
		Version, EtcdVersion, runtime.Version(), runtime.GOOS, runtime.GOARCH)
	return err
}

// PrintVersions is for --version, which programs that run etcd ask for: they
// read its lines, and ours comes behind them.
func PrintVersions(w io.Writer) error {
	_, err := fmt.Fprintf(w, "etcd Version: %s\nGit SHA: %s\nGo Version: %s\nGo OS/Arch: %s/%s\nLatchkey Version: %s\n",
		EtcdVersion, revision(), runtime.Version(), runtime.GOOS, runtime.GOARCH, Version)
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
