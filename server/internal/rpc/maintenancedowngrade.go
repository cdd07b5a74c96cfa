package rpc

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

// errUnknownMethod is etcd's word for an action that it does not know.
var errUnknownMethod = errors.New("etcdserver: unknown method")

// Downgrade checks, announces or takes back a downgrade of the cluster. An
// announcement is shown by Status and changes nothing else here: the files have
// the schema of the version below as well.
func (s *Maintenance) Downgrade(ctx context.Context, r *pb.DowngradeRequest) (*pb.DowngradeResponse, error) {
	var target string
	switch r.Action {
	case pb.DowngradeRequest_VALIDATE, pb.DowngradeRequest_ENABLE:
		var ok bool
		if target, ok = clusterVersion(r.Version); !ok {
			return nil, rpctypes.ErrGRPCWrongDowngradeVersionFormat
		}
	case pb.DowngradeRequest_CANCEL:
	default:
		return nil, wireError(errUnknownMethod)
	}
	if _, err := s.store.Read(ctx); err != nil {
		return nil, wireError(err)
	}
	st := s.node.Status()
	minor, below := versionBelow(st.EtcdVersion)
	switch {
	case r.Action == pb.DowngradeRequest_CANCEL && st.Downgrade == "":
		// etcd logs that there is none, and answers as if there had been.
	case r.Action != pb.DowngradeRequest_CANCEL && target != below:
		return nil, rpctypes.ErrGRPCInvalidDowngradeTargetVersion
	case r.Action != pb.DowngradeRequest_CANCEL && st.Downgrade != "":
		return nil, rpctypes.ErrGRPCDowngradeInProcess
	case r.Action != pb.DowngradeRequest_VALIDATE:
		c := state.Command{Kind: state.KindDowngrade, Request: &pb.DowngradeRequest{Action: r.Action, Version: target}}
		if _, err := s.store.Propose(ctx, c); err != nil {
			return nil, wireError(err)
		}
	}
	return &pb.DowngradeResponse{Header: newHeader(s.store), Version: minor}, nil
}

// semanticVersion matches a version as etcd reads it: nothing need follow '-' or '+'.
var semanticVersion = regexp.MustCompile(`^(\d+)\.(\d+)\.(\d+)(-` + identifiers + `)?(\+` + identifiers + `)?$`)

const identifiers = `([0-9A-Za-z-]+(\.[0-9A-Za-z-]+)*)?`

// clusterVersion reads "major.minor" or a whole semantic version, and returns
// it without its patch: "3.6.0".
func clusterVersion(v string) (string, bool) {
	if !semanticVersion.MatchString(v) {
		v += ".0"
	}
	parts := semanticVersion.FindStringSubmatch(v)
	if parts == nil {
		return "", false
	}
	var n [3]int64
	_, err := fmt.Sscanf(strings.Join(parts[1:4], " "), "%d %d %d", &n[0], &n[1], &n[2])
	return fmt.Sprintf("%d.%d.0", n[0], n[1]), err == nil
}

// versionBelow returns "major.minor" of a version, and the only version to
// which etcd allows a downgrade from it.
func versionBelow(v string) (minor, below string) {
	major, rest, _ := strings.Cut(v, ".")
	m, _, _ := strings.Cut(rest, ".")
	n, err := strconv.Atoi(m)
	if err != nil || n == 0 {
		return major + "." + m, ""
	}
	return major + "." + m, major + "." + strconv.Itoa(n-1) + ".0"
}
