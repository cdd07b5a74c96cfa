package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// KnownMembers returns the member list of the member at endpoint (see [Client.Status]). Unlike [Client.Members] it needs
// no quorum, and may be out of date. It is a request.
func (c *Client) KnownMembers(ctx context.Context, endpoint string) ([]Member, error) {
	var resp pb.MemberListResponse
	if _, err := c.core.ask(ctx, endpoint, methodMembers, &pb.MemberListRequest{}, &resp); err != nil {
		return nil, err
	}
	return membersOf(resp.Members), nil
}

// MemberStatus is [Client.Status] at the URLs that a member advertises, which need not be among the endpoints. It
// connects only to those that the client could fall back to; see "Failover" in the package documentation. The error is
// [ErrNotSupported] if there is none, or if they lead to another member, and [ErrUnavailable] if there is no response.
// It is a request.
func (c *Client) MemberStatus(ctx context.Context, m Member) (Status, error) {
	if c.core.ctx.Err() != nil {
		return Status{}, &Error{Op: methodStatus.name, Kind: ErrClosed}
	}
	if len(m.ClientURLs) == 0 {
		return Status{}, &Error{Op: methodStatus.name, Kind: ErrNotSupported, Message: "the member advertises no client URL"}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	statuses, errs := make([]Status, len(m.ClientURLs)), make([]error, len(m.ClientURLs))
	var wg sync.WaitGroup
	for i, url := range m.ClientURLs {
		wg.Go(func() {
			if statuses[i], errs[i] = c.statusAt(ctx, url, m.ID); errs[i] == nil {
				cancel()
			}
		})
	}
	wg.Wait()
	if i := slices.Index(errs, nil); i >= 0 {
		return statuses[i], nil
	}
	asked := slices.IndexFunc(errs, func(err error) bool { return !errors.Is(err, ErrNotSupported) })
	return Status{}, errs[max(asked, 0)]
}

// statusAt returns the status of the member with an id at one of its URLs.
func (c *Client) statusAt(ctx context.Context, url string, id uint64) (Status, error) {
	ep, done, err := c.core.pool.Visit(url)
	if err != nil {
		return Status{}, &Error{Op: methodStatus.name, Endpoint: url, Kind: ErrNotSupported, Message: err.Error()}
	}
	defer done()
	st, err := c.core.status(ctx, ep)
	if err == nil && st.MemberID != id {
		message := fmt.Sprintf("the address leads to member %x, not %x", st.MemberID, id)
		return Status{}, &Error{Op: methodStatus.name, Endpoint: url, Kind: ErrNotSupported, Message: message}
	}
	return st, err
}
