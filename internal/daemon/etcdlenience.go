package daemon

import (
	"fmt"
	"strings"
	"time"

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
	if dns := &c.Membership.DNS; dns.Service != "" && dns.Domain == "" && c.InitialCluster != "" {
		warn("discovery-srv-name has no effect without discovery-srv")
		dns.Service = ""
	}
	if c.InitialCluster == etcdDefaultCluster && c.Name != "" && c.Name != "default" {
		warn("initial-cluster %s has no effect: this member is named %s, and founds a cluster alone", c.InitialCluster, c.Name)
		c.InitialCluster = ""
	}
}

// meansDefault reports whether etcd starts with a value that the flag's setter has rejected, and uses no such setting.
func (f serverFlag) meansDefault(s setting) bool {
	switch f.name {
	case "bcrypt-cost":
		_, err := parseInteger(s.value)
		return err == nil
	case "metrics", "discovery-fallback":
		return s.value == "" || !s.isFlag()
	case "log-level", "log-format":
		return s.value == ""
	}
	d, err := time.ParseDuration(s.value) // which reads a bare 0 too
	return f.isNumeric() && err == nil && (d == 0 || d < 0 && f.value == "DURATION")
}

// isFlag reports whether the setting is from the command line, where etcd is stricter than in files and variables.
func (s setting) isFlag() bool { return strings.HasPrefix(s.source, "--") }
