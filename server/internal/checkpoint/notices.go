package checkpoint

import (
	"bytes"
	"encoding/json"
	"fmt"

	bolt "go.etcd.io/bbolt"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

// downgradeKey is in the cluster bucket.
var downgradeKey = []byte("downgrade")

// raisedMark is the value of an alarm that a member raised. etcd, whose alarms have no value, does not look at it.
var raisedMark = []byte{1}

// downgrade is etcd's version.DowngradeInfo, whose JSON this is to the letter.
type downgrade struct {
	TargetVersion string `json:"target-version"`
	Enabled       bool   `json:"enabled"`
}

// notices writes all that the cluster says of itself: there is little of it.
func (w *writer) notices(n *state.Notices) {
	if n == nil {
		return
	}
	alarms := w.tx.Bucket(alarmBucket)
	for k, _ := alarms.Cursor().First(); k != nil && w.err == nil; k, _ = alarms.Cursor().First() {
		w.delete(alarmBucket, k)
	}
	for _, a := range n.Alarms {
		var mark []byte
		if a.Raised {
			mark = raisedMark
		}
		w.set(alarmBucket, alarmKey(a), mark)
	}
	row, err := json.Marshal(downgrade{TargetVersion: n.Downgrade, Enabled: n.Downgrade != ""})
	w.fail(err)
	w.set(clusterBucket, downgradeKey, row)
}

func alarmKey(a state.Alarm) []byte {
	k, _ := proto.Marshal(a.Message()) // a message of two numbers always encodes
	return k
}

func decodeAlarm(k, mark []byte) (state.Alarm, error) {
	var m pb.AlarmMember
	err := proto.Unmarshal(k, &m)
	a := state.Alarm{Type: m.Alarm, Member: m.MemberID, Raised: bytes.Equal(mark, raisedMark)}
	if err != nil || a.Type == pb.AlarmType_NONE || !bytes.Equal(alarmKey(a), k) {
		return a, fmt.Errorf("alarm %x: %w", k, errRow)
	}
	return a, nil
}

func loadNotices(tx *bolt.Tx, l *state.Loader) error {
	var n state.Notices
	err := loadRows(tx, alarmBucket, decodeAlarm, func(a state.Alarm) error {
		n.Alarms = append(n.Alarms, a)
		return nil
	})
	if err != nil {
		return err
	}
	if row := tx.Bucket(clusterBucket).Get(downgradeKey); row != nil {
		var d downgrade
		if err := json.Unmarshal(row, &d); err != nil {
			return fmt.Errorf("downgrade: %w: %w", errRow, err)
		}
		if d.Enabled {
			n.Downgrade = d.TargetVersion
		}
	}
	l.Notices(n)
	return nil
}
