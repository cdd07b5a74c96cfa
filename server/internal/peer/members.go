package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"
)

// describeTimeout bounds how long a member thinks about who the members are.
const describeTimeout = time.Second

var (
	// ErrExpelled means that the other side refuses a connection because this member was removed from its cluster.
	ErrExpelled = errors.New("this member was removed from the cluster")
	// ErrNotReady means that a member accepted an inquiry's connection and gave no description, as it does while it loads,
	// or that another program, such as etcd, has its address.
	ErrNotReady = errors.New("the member does not respond yet")
	// ErrUntrusted means that one side of an inquiry has rejected the other's certificate.
	ErrUntrusted = errors.New("a certificate was rejected")
	errAnswered  = errors.New("an inquiry was answered")
)

// Description is what a member says about itself in an inquiry.
type Description struct {
	Cluster, Member uint64
	Body            []byte // as from Config.Describe
}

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

// describe responds to an inquiry, and takes the asker's own description if it is a member. The connection ends with it.
func (t *Transport) describe(ctx context.Context, in *inbound, asker hello) error {
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	body, err := t.cfg.Describe(ctx, asker.from)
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
	if asker.from != 0 {
		in.in.limit = maxCallBytes
		if _, body, err = in.expect(frameMembers); err != nil {
			return err
		}
		t.cfg.Introduced(Description{Cluster: asker.cluster, Member: asker.from, Body: body})
	}
	return errAnswered
}

// Inquire returns the description of the member at a peer URL, whatever its cluster. A member passes its own, which goes
// to Config.Introduced there; other askers pass the zero Description. ctx bounds it, as do two seconds.
func Inquire(ctx context.Context, peerURL string, network Network, own Description) (d Description, err error) {
	a, err := parseAddress(peerURL, network)
	if err != nil {
		return d, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, 2*time.Second, ErrNotReady) // connecting times out before
	defer cancel()
	c, err := dial(ctx, a, network, func(c *connection) error {
		h, err := c.exchange(hello{cluster: own.Cluster, from: own.Member, kind: kindInquiry})
		if err != nil {
			return err
		}
		d.Cluster, d.Member = h.cluster, h.from
		if _, d.Body, err = c.expect(frameMembers); err == nil && own.Member != 0 {
			_, _ = c.top.Write(sealed(frameMembers, own.Body)) // the response is complete without it
		}
		return err
	})
	if errors.Is(err, errRefused) || errors.Is(err, errStranger) {
		return d, fmt.Errorf("%w: %w", ErrNotReady, err)
	}
	if rejectsCertificate(err) {
		return d, fmt.Errorf("%w: %w", ErrUntrusted, err)
	}
	if err == nil {
		_ = c.Close() // the response is complete
	}
	return d, err
}

// rejectsCertificate reports whether err is a failed verification, or an alert from the other side's TLS. crypto/tls
// marks the latter only by its Op, and in TLS 1.3 it arrives after the handshake.
func rejectsCertificate(err error) bool {
	_, unverified := errors.AsType[*tls.CertificateVerificationError](err)
	op, isOp := errors.AsType[*net.OpError](err)
	return unverified || isOp && op.Op == "remote error"
}
