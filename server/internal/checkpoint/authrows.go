package checkpoint

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	bolt "go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/authpb"
	"google.golang.org/protobuf/proto"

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
		w.setMessage(usersBucket, u.GetName(), u)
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
		loadRows(tx, usersBucket, decodeNamed[*authpb.User], l.User))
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
