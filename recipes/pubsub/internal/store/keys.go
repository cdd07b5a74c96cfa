package store

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/latchkey-go/latchkey/internal/keyrange"
	"github.com/latchkey-go/latchkey/internal/layout"
)

// nameBytesMax limits the name of a topic, group or durable subscription.
const nameBytesMax = 200

// CheckName checks the name of a topic: segments between slashes, without the characters that keys and patterns use.
func CheckName(name string) error {
	return layout.CheckName(ErrName, name, layout.RequirePath, layout.RequireRelative, layout.RequireMaxBytes(nameBytesMax),
		layout.RequireNoneOf(":*"), layout.RequirePrintable)
}

// CheckSegment checks the name of a group or durable subscription, which is one segment.
func CheckSegment(name string) error {
	return cmp.Or(layout.CheckName(ErrName, name, layout.RequireSegment), CheckName(name))
}

// Keys are the keys of a topic. Some are prefixes, to which a name or id is appended.
type Keys struct {
	Settings      string
	Prefix        string // of all the others
	Log           string // prefix of records and floors
	Floor         string
	History       string
	Counted       string
	AgeGuard      string
	Timed         string
	Redriven      string // orders the redrives to a topic with a size limit
	DurableLosses string // + name
	Dedup         string // + hash
	RowWindows    string // + hash
	Windows       string // + lease
	Durables      string // + name
	GroupNames    string // + name
	Groups        string // prefix of all GroupKeys
}

// KeysOf returns the keys of a topic.
func KeysOf(name string) Keys {
	p := layout.TopicPrefix(name)
	return Keys{
		Settings: layout.TopicSettings.Key(name), Prefix: p, Log: p + layout.TopicLog, Floor: p + layout.TopicFloor,
		History: p + "segments", Counted: p + "counted", AgeGuard: p + "fresh", Timed: p + "timed", DurableLosses: p + "lost/",
		Dedup: p + layout.TopicDedup, Windows: p + layout.TopicWindows, RowWindows: p + layout.TopicRowWindows, Redriven: p + "redriven",
		Durables: p + "durable/", GroupNames: p + "groups/", Groups: p + layout.TopicGroups,
	}
}

// Partition returns the prefix of a partition's records.
func (k *Keys) Partition(p int) string { return fmt.Sprintf("%s%02d/", k.Log, p) }

// PartitionFloor returns the key of a partition's copy of the floor.
func (k *Keys) PartitionFloor(p int) string { return k.Partition(p) + layout.FloorSegment }

// GroupKeys are the keys of a group. Those named in the plural are prefixes.
type GroupKeys struct {
	Name        string // exists as long as the group does; not under Prefix
	Prefix      string // of all the others
	Cursors     string
	DeadLetters string
	Loss        string
	Redriven    string // like Keys.Redriven, for this group alone
	// Members, Moved and Owners are the only keys from Members up to MembershipEnd, so one watch sees just them.
	Members, Moved, Owners, MembershipEnd string
}

// Group returns the keys of a group.
func (k *Keys) Group(name string) GroupKeys {
	p := k.Groups + name + "/"
	return GroupKeys{
		Name: k.GroupNames + name, Prefix: p, Cursors: p + "cursor/", DeadLetters: p + layout.GroupDead, Loss: p + "lost",
		Members: p + "member/", Moved: p + "moved", Owners: p + "owner/", MembershipEnd: keyrange.PrefixEnd(p + "owner/"),
		Redriven: p + "redriven",
	}
}

// Cursor returns the key of a partition's cursor.
func (g GroupKeys) Cursor(p int) string { return fmt.Sprintf("%s%02d", g.Cursors, p) }

// Owner returns the key of a partition's owner.
func (g GroupKeys) Owner(p int) string { return fmt.Sprintf("%s%02d", g.Owners, p) }

// DeadLetter returns the key of a message's dead letter. These keys sort as the offsets do.
func (g GroupKeys) DeadLetter(o Offset) string {
	return fmt.Sprintf("%s%016x-%012x", g.DeadLetters, int64(o.Revision), o.Index)
}

// DeadOffset is the reverse of DeadLetter. It returns the zero Offset for another key.
func (g GroupKeys) DeadOffset(key string) (o Offset) {
	_, _ = fmt.Sscanf(strings.TrimPrefix(key, g.DeadLetters), "%x-%x", &o.Revision, &o.Index)
	return o
}
