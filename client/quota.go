package client

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/client/internal/conn"
)

var (
	methodQuotaSet    = method{full: latchkeyv1.Quotas_Set_FullMethodName, name: "set quota"}
	methodQuotaRemove = method{full: latchkeyv1.Quotas_Remove_FullMethodName, name: "remove quota"}
	methodQuotaList   = method{full: latchkeyv1.Quotas_List_FullMethodName, name: "list quotas", read: true}
	methodQuotaUsage  = method{full: latchkeyv1.Quotas_Usage_FullMethodName, name: "quota usage", read: true, local: true}
)

// Quota is the limit on what the keys with a prefix may take.
type Quota struct {
	// Prefix is absolute: the client's namespace is not removed.
	Prefix string
	// Used is the bytes of the keys and their current values, plus 256 for each key. It can be above Limit after that was
	// lowered, and through [WithReserve].
	Used  int64
	Limit int64
}

// QuotaError says that the quota of a prefix has no room for a write. It matches [ErrNoSpace].
type QuotaError struct{ Quota }

// Error returns the prefix, its usage and its limit.
func (e *QuotaError) Error() string {
	return fmt.Sprintf("prefix %q uses %d bytes of its quota of %d; delete keys there, or have root raise the quota", e.Prefix, e.Used, e.Limit)
}

// Is reports whether target is ErrNoSpace.
func (e *QuotaError) Is(target error) bool { return target == ErrNoSpace }

// SetQuota limits what the keys with a prefix, in the client's namespace, may take. A write of any client that would raise
// their usage above limit bytes is then refused with [ErrNoSpace], and changes nothing; errors.As finds a [*QuotaError].
// Prefixes may nest. A limit below the present usage deletes nothing.
//
// It needs the role root, and returns [ErrNotSupported] on etcd and until all members have been upgraded. It is a request.
func (c *Client) SetQuota(ctx context.Context, prefix string, limit int64) error {
	req := &latchkeyv1.SetQuotaRequest{Prefix: []byte(c.Prefix() + prefix), Limit: limit}
	return explainNoQuotas(c.core.call(ctx, methodQuotaSet, req, &latchkeyv1.SetQuotaResponse{}))
}

// RemoveQuota removes the quota of exactly this prefix, in the client's namespace, or returns [ErrQuotaNotFound]. It needs
// what [Client.SetQuota] needs. It is a request.
func (c *Client) RemoveQuota(ctx context.Context, prefix string) error {
	req := &latchkeyv1.RemoveQuotaRequest{Prefix: []byte(c.Prefix() + prefix)}
	err := c.core.call(ctx, methodQuotaRemove, req, &latchkeyv1.RemoveQuotaResponse{})
	if e, ok := errors.AsType[*Error](err); ok && e.Code == codes.NotFound {
		e.Kind = ErrQuotaNotFound
	}
	return explainNoQuotas(err)
}

// Quotas lists all quotas of the cluster, ascending by prefix. It needs what [Client.SetQuota] needs. It is a request.
func (c *Client) Quotas(ctx context.Context) ([]Quota, error) {
	var list latchkeyv1.QuotaList
	if err := c.core.call(ctx, methodQuotaList, &latchkeyv1.ListQuotasRequest{}, &list); err != nil {
		return nil, explainNoQuotas(err)
	}
	return quotasIn(&list), nil
}

// QuotasOf asks any member for the quotas that count keys below a prefix, in the client's namespace. Every user may call
// it, and gets those of keys that it may read or write. A server that does not support quotas has none. It is a request.
func (c *Client) QuotasOf(ctx context.Context, prefix string) ([]Quota, error) {
	ctx = conn.Probe(ctx) // recipes ask between the caller's own requests
	var list latchkeyv1.QuotaList
	err := c.core.call(ctx, methodQuotaUsage, &latchkeyv1.QuotaUsageRequest{Prefix: []byte(c.Prefix() + prefix)}, &list)
	if err != nil && unimplemented(err) == nil {
		return nil, err
	}
	return quotasIn(&list), nil
}

func quotasIn(list *latchkeyv1.QuotaList) []Quota {
	var quotas []Quota
	for _, q := range list.GetQuotas() {
		quotas = append(quotas, quotaOf(q))
	}
	return quotas
}

func quotaOf(q *latchkeyv1.Quota) Quota {
	return Quota{Prefix: string(q.GetPrefix()), Used: q.GetUsed(), Limit: q.GetLimit()}
}

// exceededQuota returns the quota that a status names as the reason for a refusal, or nil.
func exceededQuota(s *status.Status) *QuotaError {
	for _, detail := range s.Details() {
		if q, ok := detail.(*latchkeyv1.Quota); ok {
			return &QuotaError{quotaOf(q)}
		}
	}
	return nil
}

// unimplemented returns err if it says that the server does not have the method, or else nil.
func unimplemented(err error) *Error {
	if e, ok := errors.AsType[*Error](err); ok && e.Code == codes.Unimplemented {
		return e
	}
	return nil
}

// explainNoQuotas replaces gRPC's text for an unknown service.
func explainNoQuotas(err error) error {
	if e := unimplemented(err); e != nil {
		e.Message = "quotas need a Latchkey member; this endpoint is etcd or etcd's proxy"
	}
	return err
}
