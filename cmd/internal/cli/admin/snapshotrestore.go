package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/daemon"
	"github.com/latchkey-go/latchkey/server"
)

const restoreLong = `Create the data directory of a member of a new cluster from a snapshot, of latchkey or of etcd 3.6 or 3.7. On each
machine of the new cluster do it once, from the same snapshot, with the member's --name and the same --initial-cluster;
then start the members as usual. What the flags do not set is read as "latchkey server" reads it: from the ETCD_ and
LATCHKEY_ variables, or from the configuration file. With - for FILE the snapshot is read from standard input, and kept
in the data directory until the restore ends. Without --initial-cluster, the command warns if the members differ from
the snapshot's.

Keys keep their values, versions, revisions and leases, and users and roles stay. The cluster and its members get new
ids. Revisions jump by --bump-revision and everything below counts as compacted, so that no fencing token and no watcher
goes backwards, whatever was written after the snapshot. With the default or more, the first start then raises the
revision to a clock, so that a second restore repeats none either; a bump that would pass the clock is refused.
--bump-revision=0 continues exactly where the snapshot ends: use it only if no client has seen a later revision.`

// restoreOptions are the flags of `snapshot restore`.
type restoreOptions struct {
	server.RestoreConfig
	limits     server.Config
	configFile string
}

func newSnapshotRestoreCommand(a *app) *cobra.Command {
	var r restoreOptions
	var bump uint64
	var compacted bool
	c := &cobra.Command{
		Use:   "restore FILE",
		Short: "create the data directory of a new member from a snapshot",
		Long:  restoreLong,
		Example: `  latchkey snapshot restore backup.db --data-dir=new
  latchkey snapshot restore - --config-file=/etc/latchkey/latchkey.yaml < backup.db
  latchkey snapshot restore backup.db --name=a --data-dir=a.latchkey \
    --initial-advertise-peer-urls=http://10.0.0.1:2380 \
    --initial-cluster=a=http://10.0.0.1:2380,b=http://10.0.0.2:2380,c=http://10.0.0.3:2380`,
		Args: cmdutil.Exactly("FILE"),
		RunE: func(c *cobra.Command, args []string) error {
			if err := setBump(&r.RestoreConfig, bump, c.Flags().Changed("mark-compacted"), compacted); err != nil {
				return err
			}
			return a.restore(c.Context(), args[0], r)
		},
	}
	f := c.Flags()
	f.StringVar(&r.Name, "name", "", `name of the member (default "default")`)
	f.StringVar(&r.DataDir, "data-dir", "", "directory to create; it must not exist or be empty (default NAME.latchkey)")
	f.StringVar(&r.InitialCluster, "initial-cluster", "", "all members of the new cluster, NAME=URL,... (default this one alone)")
	f.StringVar(&r.InitialClusterToken, "initial-cluster-token", "", `keeps clusters with the same URLs apart (default "latchkey-cluster")`)
	cmdutil.ListVar(f, &r.AdvertisePeerURLs, "initial-advertise-peer-urls", nil, "where the other members connect to this one (default as in --initial-cluster)")
	f.StringVar(&r.configFile, "config-file", "", "the member's configuration file, for what the flags do not set")
	f.Uint64Var(&bump, "bump-revision", server.DefaultBumpRevision, "how much to add to the revision; 0 keeps it")
	f.BoolVar(&compacted, "mark-compacted", true, "count everything up to the new revision as compacted; goes with --bump-revision")
	f.BoolVar(&r.SkipHashCheck, "skip-hash-check", false, "accept a file without a hash, such as a copy of member/snap/db")
	cmdutil.SizeVar(f, &r.limits.QuotaBytes, "quota-backend-bytes", "the members' quota, to compare the data with (default 2 GiB)")
	cmdutil.SizeVar(f, &r.limits.HistoryBytes, "history-bytes", "the members' limit of history, to compare the history with (default 64 MiB)")
	return a.AddOutput(c)
}

func (a *app) restore(ctx context.Context, file string, r restoreOptions) error {
	settings, err := cmdutil.Await(ctx, func() (server.Config, error) { return daemon.RestoreSettings(r.configFile, a.Environ) })
	if err != nil {
		return err
	}
	membersByFlag := r.InitialCluster != ""
	if err := r.complete(settings); err != nil {
		return err
	}
	switch {
	case file != cmdutil.StdinArg:
		r.Snapshot = file
	case a.ReadsTerminal():
		return cmdutil.UsageErrorf("standard input is a terminal: redirect it from a snapshot, and run a container without a TTY")
	default:
		r.SnapshotReader = a.In
	}
	stop := a.ShowProgress(ctx, cmdutil.WrittenBelow("restoring", cmp.Or(r.DataDir, cmp.Or(r.Name, "default")+".latchkey")))
	made, err := cmdutil.Await(ctx, func() (server.Restored, error) { return server.Restore(r.RestoreConfig) })
	stop()
	if err != nil {
		return err
	}
	if !membersByFlag && r.changesMembers(made) {
		a.Notef("warning: by this member's settings the new cluster has the members %s, but the snapshot has %s; members that are restored "+
			"with different lists form separate clusters: unless the change is intended, give each the same initial-cluster and restore again",
			made.InitialCluster, made.SnapshotCluster)
	}
	if r.BumpRevision < 0 && a.Output != "json" {
		a.Notef("warning: with --bump-revision=0, a watcher that has seen a revision above %d misses writes without an error; "+
			"restart all clients, or restore without the flag", made.Revision)
	}
	if made.Detached > 0 {
		a.Notef("%d keys named leases that do not exist; they are kept without a lease", made.Detached)
	}
	if made.AheadOfClock {
		a.Notef("revision %d is ahead of this machine's clock: another restore repeats this cluster's fencing tokens, "+
			"unless its --bump-revision takes it above them", made.Revision)
	}
	for _, w := range spaceWarnings(made, r.limits) {
		a.Notef("%s", w)
	}
	flags := startFlags(made)
	if r.configFile != "" && r.Name == settings.Name && r.DataDir == settings.DataDir {
		flags = "--config-file=" + r.configFile
	}
	return a.Print(withQuotaShare(restoredAnswer(made, flags), made, r.limits))
}

// complete takes what the flags do not set from the member's settings.
func (r *restoreOptions) complete(settings server.Config) error {
	if r.Name != "" && settings.Name != "" && r.Name != settings.Name { // they are another member's
		settings.DataDir = ""
		settings.AdvertisePeerURLs = nil
		settings.ListenPeerURLs = nil
		if !lists(settings.InitialCluster, r.Name) { // and of another cluster
			settings = server.Config{QuotaBytes: settings.QuotaBytes, HistoryBytes: settings.HistoryBytes}
		}
	}
	discovers := settings.Membership.DNS.Domain != "" || settings.Membership.Discovery.Token != ""
	if discovers && r.InitialCluster == "" && settings.InitialCluster == "" {
		return cmdutil.UsageErrorf("the settings find the members by discovery, which a restore does not use: list them in --initial-cluster")
	}
	if len(r.AdvertisePeerURLs) == 0 && r.InitialCluster == "" { // that flag has the member's URLs too
		r.AdvertisePeerURLs = settings.AdvertisePeerURLs
		if len(r.AdvertisePeerURLs) == 0 && settings.InitialCluster == "" {
			r.AdvertisePeerURLs = settings.ListenPeerURLs
		}
	}
	r.Name = cmp.Or(r.Name, settings.Name)
	r.DataDir = cmp.Or(r.DataDir, settings.DataDir)
	r.InitialCluster = cmp.Or(r.InitialCluster, settings.InitialCluster)
	r.InitialClusterToken = cmp.Or(r.InitialClusterToken, settings.InitialClusterToken)
	r.limits.QuotaBytes = cmp.Or(r.limits.QuotaBytes, settings.QuotaBytes)
	r.limits.HistoryBytes = cmp.Or(r.limits.HistoryBytes, settings.HistoryBytes)
	if settings.Membership.ForceNewCluster && listsSeveral(r.InitialCluster) {
		return cmdutil.UsageErrorf("the member's settings have force-new-cluster, with which each restored member would become " +
			"a cluster of its own: remove it from the settings of all members")
	}
	return nil
}

// changesMembers reports whether the new cluster has other members than the snapshot. Only a first start needs
// initial-cluster, so that setting is often out of date. A single member without one may have any name and address.
func (r *restoreOptions) changesMembers(made server.Restored) bool {
	if r.InitialCluster == "" && made.Snapshot.Members <= 1 {
		return false
	}
	return made.InitialCluster != made.SnapshotCluster
}

// lists reports whether a value of --initial-cluster has a member with this name.
func lists(initialCluster, name string) bool {
	return slices.ContainsFunc(strings.Split(initialCluster, ","), func(member string) bool {
		return strings.HasPrefix(strings.TrimSpace(member), name+"=")
	})
}

// listsSeveral reports whether a value of --initial-cluster has more than one member. A member can have several entries.
func listsSeveral(initialCluster string) bool {
	names := make(map[string]bool)
	for entry := range strings.SplitSeq(initialCluster, ",") {
		if name, _, ok := strings.Cut(entry, "="); ok {
			names[strings.TrimSpace(name)] = true
		}
	}
	return len(names) > 1
}

// withQuotaShare adds a line that says how much of the quota the data takes. etcd counts differently, so data that fitted
// its quota may exceed the same number here.
func withQuotaShare(a cmdutil.Answer, r server.Restored, limits server.Config) cmdutil.Answer {
	if quota, _ := limits.SpaceLimits(); quota > 0 {
		restored := a.Simple
		a.Simple = func(w *cmdutil.Printer) {
			restored(w)
			fmt.Fprintf(w, "The data takes %d bytes, %.0f %% of --quota-backend-bytes=%d (keys, values and 256 bytes for each key)\n",
				r.LiveBytes, 100*float64(r.LiveBytes)/float64(quota), quota)
		}
	}
	return a
}

// spaceWarnings says where the restored data exceeds the members' limits.
func spaceWarnings(r server.Restored, limits server.Config) (notes []string) {
	quota, history := limits.SpaceLimits()
	if quota > 0 && r.LiveBytes > quota {
		notes = append(notes, fmt.Sprintf("the data takes %d bytes, more than --quota-backend-bytes=%d: the members will refuse writes unless it is raised",
			r.LiveBytes, quota))
	}
	if r.HistoryBytes > history {
		notes = append(notes, fmt.Sprintf("the history takes %d bytes, and the members compact it to %d whatever the retention; "+
			"to keep it, start them with --history-bytes above that and --quota-backend-bytes of four times as much", r.HistoryBytes, history))
	}
	return notes
}

// setBump has etcdutl's rule: a bump without the mark, or the mark without a
// bump, is a mistake.
func setBump(r *server.RestoreConfig, bump uint64, said, compacted bool) error {
	switch {
	case said && compacted != (bump > 0):
		return cmdutil.UsageErrorf("--mark-compacted=%t with --bump-revision=%d: use both or neither", compacted, bump)
	case bump > bumpMax:
		return cmdutil.UsageErrorf("--bump-revision %d is above %d", bump, uint64(bumpMax))
	case bump == 0:
		r.BumpRevision = -1
	default:
		r.BumpRevision = int64(bump)
	}
	return nil
}

// bumpMax leaves room for as many revisions again.
const bumpMax = 1 << 61

// startFlags returns the flags with which the server starts the restored member.
func startFlags(r server.Restored) string {
	flags := fmt.Sprintf("--name=%s --data-dir=%s", r.Name, r.DataDir)
	if r.Members > 1 && r.PeerURLs != "" {
		flags += " --listen-peer-urls=" + r.PeerURLs
	}
	return flags
}

func restoredAnswer(r server.Restored, flags string) cmdutil.Answer {
	object := struct {
		DataDir   string        `json:"data_dir"`
		Name      string        `json:"name"`
		ClusterID cmdutil.HexID `json:"cluster_id"`
		MemberID  cmdutil.HexID `json:"member_id"`
		Members   int           `json:"members"`
		Keys      int           `json:"keys"`
		Leases    int           `json:"leases"`
		Revision  int64         `json:"revision"`
		Compact   int64         `json:"compact_revision"`
		Detached  int           `json:"detached_keys"`
		Live      int64         `json:"live_bytes"`
		History   int64         `json:"history_bytes"`
	}{
		r.DataDir, r.Name, cmdutil.HexID(r.ClusterID), cmdutil.HexID(r.MemberID), r.Members, r.Snapshot.Keys, r.Snapshot.Leases,
		r.Revision, r.CompactRevision, r.Detached, r.LiveBytes, r.HistoryBytes,
	}
	return cmdutil.Answer{JSON: object, Simple: cmdutil.Lines(
		"Restored %d keys and %d leases in %s\nMember %s (%s) of the new cluster %s of %d; revisions go on from %d\n"+
			"Start it with: latchkey server %s",
		r.Snapshot.Keys, r.Snapshot.Leases, r.DataDir, cmdutil.HexID(r.MemberID), r.Name, cmdutil.HexID(r.ClusterID), r.Members, r.Revision,
		flags)}
}
