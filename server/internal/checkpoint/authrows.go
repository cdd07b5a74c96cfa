package checkpoint

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	bolt "go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/authpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/pbwire"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// The buckets of users and roles, whose rows are authpb's messages by name, and the keys of the first.
var (
	authBucket  = []byte("auth")
	usersBucket = []byte("authUsers")
	rolesBucket = []byte("authRoles")

	authEnabledKey  = []byte("authEnabled")
	authRevisionKey = []byte("authRevision")
)

const authEnabled, authDisabled = 1, 0

// fieldUserSince follows etcd's fields in a user's row, from format 4 on. It is state.AuthChanges.Since.
const fieldUserSince = 100

// auth writes what changed of users and roles.
func (w *writer) auth(c state.AuthChanges) {
	if !c.Touched {
		return
	}
	enabled := byte(authDisabled)
	if c.Enabled {
		enabled = authEnabled
	}
	w.set(authBucket, authEnabledKey, []byte{enabled})
	w.set(authBucket, authRevisionKey, binary.BigEndian.AppendUint64(nil, c.Revision))
	for _, u := range c.Users {
		w.user(u, c.Since[string(u.GetName())])
	}
	for _, r := range c.Roles {
		w.setMessage(rolesBucket, r.GetName(), r)
	}
	for _, name := range c.DeletedUsers {
		w.delete(usersBucket, []byte(name))
	}
	for _, name := range c.DeletedRoles {
		w.delete(rolesBucket, []byte(name))
	}
}

// user writes a user's row; since is 0 below format 4.
func (w *writer) user(u *authpb.User, since uint64) {
	row, err := proto.MarshalOptions{Deterministic: true}.Marshal(u)
	w.fail(err)
	if since != 0 {
		row = pbwire.Varint(row, fieldUserSince, since)
	}
	w.set(usersBucket, u.GetName(), row)
}

func (w *writer) setMessage(bucket, k []byte, m proto.Message) {
	row, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	w.fail(err)
	w.set(bucket, k, row)
}

// loadAuth reads users and roles. Rows that are missing mean that there are none, as in a file that never had any.
func loadAuth(tx *bolt.Tx, l *state.Loader) error {
	rows := tx.Bucket(authBucket)
	enabled, revision := rows.Get(authEnabledKey), rows.Get(authRevisionKey)
	if len(enabled) > 1 || len(revision) != 8 && revision != nil {
		return fmt.Errorf("auth: %w", errRow)
	}
	var n uint64
	if revision != nil {
		n = binary.BigEndian.Uint64(revision)
	}
	l.Auth(len(enabled) == 1 && enabled[0] == authEnabled, n)
	return errors.Join(
		loadRows(tx, rolesBucket, decodeNamed[*authpb.Role], l.Role),
		loadRows(tx, usersBucket, decodeNamed[*authpb.User], func(u *authpb.User) error { return loadUser(l, u) }))
}

// loadUser takes our own field off a decoded user, and passes both to the loader.
func loadUser(l *state.Loader, u *authpb.User) error {
	err := pbwire.Fields(u.ProtoReflect().GetUnknown(), func(num protowire.Number, n uint64, _ []byte) {
		if num == fieldUserSince {
			l.UserSince(string(u.GetName()), n)
		}
	})
	if err != nil {
		return fmt.Errorf("user %q: %w: %w", u.GetName(), errRow, err)
	}
	u.ProtoReflect().SetUnknown(nil)
	return l.User(u)
}

// decodeNamed decodes a user or a role, whose key is its name.
func decodeNamed[M interface {
	proto.Message
	GetName() []byte
}](k, row []byte) (m M, err error) {
	m = m.ProtoReflect().New().Interface().(M)
	if err := proto.Unmarshal(row, m); err != nil || !bytes.Equal(m.GetName(), k) {
		return m, fmt.Errorf("user or role %q: %w", k, errRow)
	}
	return m, nil
}
