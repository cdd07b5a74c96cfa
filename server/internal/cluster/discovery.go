package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
)

// ErrDiscovery says that the discovery service or the DNS does not admit this member.
var ErrDiscovery = errors.New("discovery failed")

const (
	// discoveryRoot is the prefix of a discovery service. Below it, "<token>/_config/size" is the size of a new cluster,
	// and "<token>/members/<id>" a registered member, as "name=peer-url,...".
	discoveryRoot = "/_etcd/registry"
	// discoveryMembersMax is the largest cluster that discovery accepts.
	discoveryMembersMax = 1000
	// The pause before the service is asked again after a failure.
	discoveryRetryMin = 100 * time.Millisecond
	discoveryRetryMax = 10 * time.Second
)

// Discovery is a discovery service, and the token of the new cluster in it. Without endpoints there is none.
type Discovery struct {
	Token     string
	Endpoints []string
	Connect   func(*slog.Logger) (*client.Client, error)
}

// discover registers this member, waits for the others, and sets initial-cluster. known says that the member was
// registered already, so it may have run before.
func (b *BootstrapConfig) discover(ctx context.Context) (known bool, err error) {
	d := b.Discovery
	c, err := d.Connect(b.Logger)
	if err != nil {
		return false, fmt.Errorf("discovery: %w", err)
	}
	defer func() { _ = c.Close() }()
	r := &registry{
		client: c, log: b.Logger.With("discovery-token", d.Token), root: path.Join(discoveryRoot, d.Token),
		self: hex(memberID(b.PeerURLs, d.Token)), value: formatMember(b.Name, b.PeerURLs),
	}
	spec, known, err := r.join(ctx)
	if err != nil {
		return known, fmt.Errorf("discovery of %q at %s: %w", d.Token, strings.Join(d.Endpoints, ","), err)
	}
	b.Logger.Info("discovery has found the members", "initial-cluster", spec)
	b.InitialCluster, b.Token = spec, d.Token
	return known, nil
}

// registry is a token's part of a discovery service, as one member uses it.
type registry struct {
	client *client.Client
	log    *slog.Logger
	root   string
	self   string // the member's id
	value  string // what it registers
}

// registrations are the contents of a registry at one revision.
type registrations struct {
	size       int
	members    []client.KV // the oldest first
	rev        client.Revision
	registered bool // this member is one of them
}

// join follows etcd's protocol: register unless the cluster is full, and wait. The first members by create revision form
// the cluster.
func (r *registry) join(ctx context.Context) (spec string, known bool, err error) {
	before, err := r.read(ctx)
	if err != nil {
		return "", false, err
	}
	known = before.registered
	if err := r.retry(ctx, "register", func() error {
		_, err := r.client.Put(ctx, r.key(r.self), []byte(r.value))
		return err
	}); err != nil {
		return "", known, err
	}
	for {
		now, err := r.read(ctx)
		if err != nil {
			return "", known, err
		}
		if len(now.members) >= now.size {
			return now.spec(), known, nil
		}
		r.log.Info("waiting for members to register with the discovery service", "size", now.size, "found", len(now.members))
		// Read again after any event or error.
		for _, err := range r.client.Watch(ctx, r.key(""), client.Prefix(), client.FromRevision(now.rev+1)) {
			if err != nil {
				backoff.Sleep(ctx, discoveryRetryMin)
			}
			break
		}
	}
}

func (r *registry) key(id string) string { return path.Join(r.root, "members") + "/" + id }

// read reads the size and the members. It fails if the cluster is full without this member.
func (r *registry) read(ctx context.Context) (found registrations, err error) {
	err = r.retry(ctx, "read", func() error {
		size, err := r.client.GetOne(ctx, path.Join(r.root, "_config/size"))
		if errors.Is(err, client.ErrNotFound) {
			return fmt.Errorf("%w: size key not found: put the number of members under %s", ErrDiscovery, path.Join(r.root, "_config/size"))
		} else if err != nil {
			return err
		}
		if found.size, err = strconv.Atoi(string(size.Value)); err != nil || found.size <= 0 || found.size > discoveryMembersMax {
			return fmt.Errorf("%w: size key is bad: %q", ErrDiscovery, size.Value)
		}
		res, err := r.client.Get(ctx, r.key(""), client.Prefix(),
			client.Ascending(client.ByCreateRevision), client.Limit(discoveryMembersMax))
		if err != nil {
			return err
		}
		found.rev, found.members = res.Revision, nil
		for _, kv := range res.KVs {
			if strings.Contains(string(kv.Value), "=") {
				found.members = append(found.members, kv)
				continue
			}
			r.log.Warn("ignoring a key of the discovery service that is not a member", "key", kv.Key)
		}
		i := slices.IndexFunc(found.members, func(kv client.KV) bool { return kv.Key == r.key(r.self) })
		if found.registered = i >= 0; i < 0 && len(found.members) >= found.size || i >= found.size {
			return fmt.Errorf("%w: cluster is full: its size is %d, and other members registered first", ErrDiscovery, found.size)
		}
		return nil
	})
	return found, err
}

// spec returns the members as Config.InitialCluster has them.
func (found registrations) spec() string {
	parts := make([]string, found.size)
	for i := range parts {
		parts[i] = strings.TrimSpace(string(found.members[i].Value))
	}
	return strings.Join(parts, ",")
}

// retry calls f until it succeeds, or fails permanently.
func (r *registry) retry(ctx context.Context, what string, f func() error) error {
	for pause := discoveryRetryMin; ; pause = min(2*pause, discoveryRetryMax) {
		err := f()
		if err == nil || ctx.Err() != nil || errors.Is(err, ErrDiscovery) || errors.Is(err, client.ErrPermissionDenied) ||
			errors.Is(err, client.ErrUnauthenticated) || errors.Is(err, client.ErrInvalid) {
			return err
		}
		r.log.Warn("the discovery service does not respond; retrying", "what", what, "pause", pause, "err", err)
		backoff.Sleep(ctx, pause)
	}
}
