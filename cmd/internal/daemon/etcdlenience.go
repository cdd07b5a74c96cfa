package daemon

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/server"
)

// etcdDefaultCluster is etcd's default of initial-cluster, which stands in files that list all defaults.
const etcdDefaultCluster = "default=http://localhost:2380"

// tolerate changes the combinations of settings that etcd starts with, and that server.Config rejects, to what etcd does
// with them.
func (o *Options) tolerate() {
	c := &o.Config
	warn := func(format string, args ...any) { o.warnings = append(o.warnings, fmt.Sprintf(format, args...)) }
	// In mode revision, etcd keeps as many revisions as a duration has nanoseconds, which is all of them.
	if d, err := time.ParseDuration(c.AutoCompactionRetention); err == nil && (d < 0 || d > 0 && c.AutoCompactionMode == "revision") {
		warn("auto-compaction-retention %s has no effect: it is a positive duration or, in mode revision, a number of revisions",
			c.AutoCompactionRetention)
		c.AutoCompactionRetention = "0"
	}
	if c.MaxRequestBytes > server.RequestBytesLimit {
		warn("max-request-bytes %d has no effect above %d: larger requests are refused", c.MaxRequestBytes, server.RequestBytesLimit)
		c.MaxRequestBytes = server.RequestBytesLimit
	}
	if dns := &c.Membership.DNS; dns.Service != "" && dns.Domain == "" {
		warn("discovery-srv-name has no effect without discovery-srv")
		dns.Service = ""
	}
	if c.InitialCluster == etcdDefaultCluster && c.Name != "" && c.Name != "default" {
		warn("initial-cluster %s has no effect: this member is named %s, and founds a cluster alone", c.InitialCluster, c.Name)
		c.InitialCluster = ""
	}
	if u, ok := etcdAdvertised(*c); ok {
		warn("initial-cluster puts this member at %s, but listen-peer-urls is %s: other members may not reach it",
			u, strings.Join(c.ListenPeerURLs, ","))
		c.AdvertisePeerURLs = []string{u}
	}
}

// etcdAdvertised returns the member's URL in initial-cluster if that is etcd's default of initial-advertise-peer-urls,
// and the member listens elsewhere. Our default follows listen-peer-urls, and would contradict it.
func etcdAdvertised(c server.Config) (string, bool) {
	local := []string{"http://localhost:2380", "http://127.0.0.1:2380"}
	listens := func(u string) bool {
		return slices.Contains(local, u) || u == "http://0.0.0.0:2380" || u == "http://[::]:2380"
	}
	if len(c.AdvertisePeerURLs) > 0 || len(c.ListenPeerURLs) == 0 || slices.ContainsFunc(c.ListenPeerURLs, listens) {
		return "", false
	}
	for _, u := range local {
		if slices.Contains(cmdutil.SplitList(c.InitialCluster), cmp.Or(c.Name, "default")+"="+u) {
			return u, true
		}
	}
	return "", false
}

// meansDefault reports whether etcd starts with a value that the flag's setter has rejected, and uses no such setting.
func (f serverFlag) meansDefault(s setting) bool {
	switch f.name {
	case "bcrypt-cost":
		_, err := parseInteger(s.value)
		return err == nil
	case "metrics", "discovery-fallback":
		return s.value == "" || !s.isFlag()
	case "proxy", "proxy-failure-wait", "proxy-refresh-interval", "proxy-dial-timeout": // etcd 3.7 does not know them
		if !s.isFlag() {
			return true
		}
	case "backup-interval", "backup-keep": // zero may be meant as "never" or "all"
		return false
	case "max-request-bytes":
		if n, err := cmdutil.ParseSize(s.value); err == nil {
			return n == 0
		}
	case "log-level", "log-format":
		return s.value == ""
	}
	d, err := cmdutil.ParseDuration(s.value) // which reads a bare 0 too
	return f.isNumeric() && err == nil && (d == 0 || d < 0 && f.value == "DURATION")
}

// isFlag reports whether the setting is from the command line, where etcd is stricter than in files and variables.
func (s setting) isFlag() bool { return strings.HasPrefix(s.source, "--") }
