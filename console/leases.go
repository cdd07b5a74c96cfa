package console

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
)

type leaseList struct {
	ids  []client.LeaseID
	read time.Time
}

type leaseRow struct {
	client.LeaseInfo
	Read time.Time
	List listing[string] // of Keys, on the lease's own page
}

type leasesPage struct {
	listing[leaseRow]
	Read time.Time
}

func (v *visitor) leases(ctx context.Context, r request) (leasesPage, error) {
	all, err := v.leaseIDs.Get(ctx, 0, func() (leaseList, error) {
		ids, err := v.client.Leases(ctx)
		slices.Sort(ids)
		return leaseList{ids, time.Now()}, err
	})
	page := paginate(r, all.ids, client.LeaseID.String)
	rows := make([]leaseRow, len(page.Rows))
	var wg sync.WaitGroup
	for i, id := range page.Rows {
		// A lease that has expired, or has keys that the visitor may not read, is left out.
		wg.Go(func() { rows[i], _ = v.lookUpLease(ctx, id.String()) })
	}
	wg.Wait()
	rows = slices.DeleteFunc(rows, func(l leaseRow) bool { return l.Granted == 0 })
	return leasesPage{listing[leaseRow]{Rows: rows, Prev: page.Prev, Next: page.Next}, all.read}, err
}

// lookUpLease hides the leases of other namespaces: those without a key in ours.
func (v *visitor) lookUpLease(ctx context.Context, text string) (leaseRow, error) {
	id, err := strconv.ParseUint(text, 16, 64)
	if err != nil {
		return leaseRow{}, fmt.Errorf("%w: lease id %q is not hexadecimal", errInput, text)
	}
	return v.leaseInfos.Get(ctx, text, 0, func() (leaseRow, error) {
		info, err := v.client.TimeToLive(ctx, client.LeaseID(id))
		if err == nil && v.client.Prefix() != "" && len(info.Keys) == 0 {
			return leaseRow{}, client.ErrLeaseNotFound
		}
		return leaseRow{LeaseInfo: info, Read: time.Now()}, err
	})
}

func (v *visitor) lease(ctx context.Context, r request) (leaseRow, error) {
	l, err := v.lookUpLease(ctx, r.Get("id"))
	l.List = paginate(r, l.Keys, func(key string) string { return key })
	return l, err
}

func revokeLease(ctx context.Context, v *visitor, p url.Values) (string, error) {
	defer v.leaseInfos.Forget()
	l, err := v.lookUpLease(ctx, p.Get("id"))
	if err != nil {
		return "", err
	}
	return "Lease revoked.", v.client.Revoke(ctx, l.ID)
}
