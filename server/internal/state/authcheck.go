package state

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Caller is who asks for a command, and at which revision of users and roles he was found to be that. Both are zero while
// users are not needed, and for what the members themselves propose.
type Caller struct {
	User         string
	AuthRevision uint64
}

// Right is what a Need is about.
type Right uint8

// The rights.
const (
	RightRead          Right = iota + 1 // to read the keys of a range
	RightWrite                          // to write them
	RightReadLeased                     // to read the keys of a lease
	RightReadAllLeased                  // to read those of all leases
	RightWriteLeased                    // to write the keys of a lease
	RightUser                           // to be a user
	RightRoot                           // to have the role root
	RightSelf                           // to be the user Name, or root
	RightRole                           // to have the role Name, or root
)

// Need is something that a request asks for.
type Need struct {
	Right    Right
	Key, End []byte // as in a range request
	Lease    int64
	Name     string
}

// Leases tells the keys that leases hold.
type Leases interface {
	// NextLeased returns the least key of a lease that is not below from.
	NextLeased(id int64, from string) (key string, ok bool)
	// ScanLeases calls fn for the keys of all leases, in no order, until it returns false.
	ScanLeases(fn func(key string) bool)
}

// Check tells whether the caller may do what n says: nil, or ErrUserEmpty, ErrAuthOldRevision, ErrUserNotFound or
// ErrPermissionDenied, in etcd's order.
func (a *Auth) Check(c Caller, n Need, leases Leases) error {
	if !a.enabled {
		return nil
	}
	switch n.Right {
	case RightRead, RightWrite:
		return a.checkRange(c, spanOf(n.Key, n.End), n.Right == RightWrite)
	case RightReadLeased, RightReadAllLeased, RightWriteLeased:
		return a.checkLeased(c, n, leases)
	case RightUser:
		return a.checkUser(c)
	case RightRoot:
		return a.checkRoot(c)
	case RightSelf, RightRole:
		if n.Right == RightSelf && n.Name == c.User || n.Right == RightRole && hasRole(a.User(c.User), n.Name) {
			return nil
		}
		return a.checkRoot(c)
	default:
		return ErrPermissionDenied
	}
}

func (a *Auth) checkRange(c Caller, s span, write bool) error {
	switch {
	case c.AuthRevision == 0:
		return ErrUserEmpty
	case c.AuthRevision < a.revision && !a.replicatesSince(): // below ClusterVersion4; afterwards see checkLogin
		return ErrAuthOldRevision
	}
	u := a.User(c.User)
	if u == nil || !hasRole(u, rootName) && !a.covers(u, s, write) {
		return ErrPermissionDenied
	}
	return nil
}

// HasAccessBelow reports whether a user may read or write at least one key that has the prefix.
func (a *Auth) HasAccessBelow(user, prefix string) bool {
	u := a.User(user)
	if !a.enabled || hasRole(u, rootName) {
		return true
	}
	keys := prefixSpan(prefix)
	return slices.ContainsFunc(u.GetRoles(), func(name string) bool {
		r, ok := a.roles.Get(name)
		return ok && (slices.ContainsFunc(r.read, keys.overlaps) || slices.ContainsFunc(r.write, keys.overlaps))
	})
}

// checkLeased lets root pass at any revision, as etcd does. For one lease it checks one key in each permitted range and
// skips the rest, so its cost does not grow with the lease.
func (a *Auth) checkLeased(c Caller, n Need, leases Leases) (err error) {
	if a.checkRoot(c) == nil {
		return nil
	}
	write := n.Right == RightWriteLeased
	permitted := func(key string) bool {
		err = a.checkRange(c, span{from: key, to: key + "\x00"}, write)
		return err == nil
	}
	if n.Right == RightReadAllLeased {
		leases.ScanLeases(permitted)
		return err
	}
	for key, ok := leases.NextLeased(n.Lease, ""); ok && permitted(key); {
		end, _ := a.permittedEnd(a.User(c.User), key, write)
		if end == "" {
			break
		}
		key, ok = leases.NextLeased(n.Lease, end)
	}
	return err
}

// checkUser refuses a user who was deleted since his token was made. etcd lets him pass.
func (a *Auth) checkUser(c Caller) error {
	switch {
	case c.User == "":
		return ErrUserEmpty
	case a.User(c.User) == nil:
		return ErrPermissionDenied
	default:
		return nil
	}
}

func (a *Auth) checkRoot(c Caller) error {
	if c.User == "" {
		return ErrUserEmpty
	}
	u := a.User(c.User)
	switch {
	case u == nil:
		return ErrUserNotFound
	case !hasRole(u, rootName):
		return ErrPermissionDenied
	default:
		return nil
	}
}

// VisitNeeds calls visit for what a request to read or write keys needs, nested transactions and both of their branches
// included, until it returns an error, and returns that. Of other requests it knows no needs.
func VisitNeeds(request any, visit func(Need) error) (err error) {
	allNeeds(request, func(n Need) bool {
		err = visit(n)
		return err == nil
	})
	return err
}

// allNeeds reports whether met holds for all needs of a request, and stops at the first for which it does not.
func allNeeds(request any, met func(Need) bool) bool {
	switch r := request.(type) {
	case *pb.RangeRequest:
		return met(Need{Right: RightRead, Key: r.GetKey(), End: r.GetRangeEnd()})
	case *pb.PutRequest:
		// Attaching a key to a lease needs write access to all keys of the lease, since its end deletes them too.
		return met(Need{Right: RightWrite, Key: r.GetKey()}) &&
			(r.GetLease() == 0 || met(Need{Right: RightWriteLeased, Lease: r.GetLease()})) &&
			(!r.GetPrevKv() || met(Need{Right: RightRead, Key: r.GetKey()}))
	case *pb.DeleteRangeRequest:
		return met(Need{Right: RightWrite, Key: r.GetKey(), End: r.GetRangeEnd()}) &&
			(!r.GetPrevKv() || met(Need{Right: RightRead, Key: r.GetKey(), End: r.GetRangeEnd()}))
	case *pb.LeaseRevokeRequest:
		return met(Need{Right: RightWriteLeased, Lease: r.GetID()})
	case *pb.TxnRequest:
		for _, c := range r.GetCompare() {
			if !met(Need{Right: RightRead, Key: c.GetKey(), End: c.GetRangeEnd()}) {
				return false
			}
		}
		unmet := func(op *pb.RequestOp) bool { return !allNeeds(requestOf(op), met) }
		return !slices.ContainsFunc(r.GetSuccess(), unmet) && !slices.ContainsFunc(r.GetFailure(), unmet)
	default:
		return true
	}
}

// requestOf returns the request in an operation of a transaction, nil if it is empty.
func requestOf(op *pb.RequestOp) any {
	switch o := op.GetRequest().(type) {
	case *pb.RequestOp_RequestRange:
		return o.RequestRange
	case *pb.RequestOp_RequestPut:
		return o.RequestPut
	case *pb.RequestOp_RequestDeleteRange:
		return o.RequestDeleteRange
	case *pb.RequestOp_RequestTxn:
		return o.RequestTxn
	default:
		return nil
	}
}

// permit decides on a command as of the state that it meets, so that all members decide alike.
func (m *Machine) permit(c *Command) error {
	a := m.auth.state
	if !a.enabled {
		return nil
	}
	if err := a.checkLogin(c); err != nil {
		return err
	}
	if kinds[c.Kind].forRoot {
		return a.checkRoot(c.Caller)
	}
	return VisitNeeds(c.Request, func(n Need) error { return a.Check(c.Caller, n, m.leases.keys) })
}
