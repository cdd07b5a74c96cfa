package admin

import (
	"context"
	"fmt"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/clientutil/health"
)

// checkNotSplit is health.CheckOneCluster, and also finds members that share an id. Ids are hashes of the peer URLs, so members
// that were each founded or restored alone with the default ones look like several addresses of one member.
func (a *app) checkNotSplit(ctx context.Context, statuses []client.Status) error {
	if err := health.CheckOneCluster(statuses); err != nil {
		return err
	}
	byID := make(map[uint64][]string)
	for _, s := range statuses {
		byID[s.MemberID] = append(byID[s.MemberID], s.Endpoint)
	}
	for id, endpoints := range byID {
		if len(endpoints) > 1 && a.describeDifferently(ctx, id, endpoints) {
			return fmt.Errorf("%s are different clusters whose members share the id %s; were they started or restored without --initial-cluster?",
				strings.Join(endpoints, ","), cmdutil.HexID(id))
		}
	}
	return nil
}

// describeDifferently reports whether the endpoints disagree about the name or the client URLs of a member.
func (a *app) describeDifferently(ctx context.Context, id uint64, endpoints []string) bool {
	descriptions := make(map[string]bool)
	for _, endpoint := range endpoints {
		_ = a.WithEndpoint(endpoint, func(cl *client.Client) error { // one that does not tell is no evidence
			members, err := cl.Members(ctx)
			for _, m := range members {
				if m.ID == id {
					descriptions[fmt.Sprint(m.Name, m.ClientURLs)] = true
				}
			}
			return err
		})
	}
	return len(descriptions) > 1
}
