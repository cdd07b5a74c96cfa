package peer

import (
	"context"
	"errors"
	"slices"
	"time"
)

// describeTimeout bounds how long a member thinks about who the members are.
const describeTimeout = time.Second

var (
	// errExpelled: the other side says that this member was removed from the cluster.
	errExpelled = errors.New("this member was removed from the cluster")
	errAnswered = errors.New("the member list was sent to an unknown peer")
)

// SetRemoved tells which ids are those of former members. They are refused with a reason that makes them stop.
func (t *Transport) SetRemoved(ids []uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.removed = slices.Clone(ids)
	for in := range t.accepted {
		if in.kind != 0 && slices.Contains(ids, in.from) {
			_ = in.Close() // it comes again, and is told why not
		}
	}
}

func (t *Transport) isRemoved(id uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Contains(t.removed, id)
}

// describe answers an inquiry. The connection ends with it.
func (t *Transport) describe(ctx context.Context, in *inbound) error {
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	body, err := t.cfg.Describe(ctx)
	if err == nil && len(body) > maxCallBytes {
		err = errCallTooLarge
	}
	if err != nil {
		in.reject(refusal(err))
		return err
	}
	answer := append(hello{cluster: t.cfg.ClusterID, from: t.cfg.ID, kind: kindInquiry}.encode(), sealed(frameMembers, body)...)
	if _, err := in.top.Write(answer); err != nil {
		return err
	}
	return errAnswered
}

// Inquire asks the member at a peer URL who the members of its cluster are, without being one. It returns the cluster's
// id and what Config.Describe of that member says. ctx bounds it, as do two seconds.
func Inquire(ctx context.Context, peerURL string, secure Secure) (cluster uint64, body []byte, err error) {
	a, err := parseAddress(peerURL, secure)
	if err != nil {
		return 0, nil, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, 2*time.Second, errOpenTimeout)
	defer cancel()
	c, err := dial(ctx, a, secure, func(c *connection) error {
		h, err := c.exchange(hello{kind: kindInquiry})
		if err != nil {
			return err
		}
		cluster = h.cluster
		_, body, err = c.expect(frameMembers)
		return err
	})
	if err == nil {
		_ = c.Close() // the response is complete
	}
	return cluster, body, err
}
