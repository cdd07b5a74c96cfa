package store

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
)

// UID names one message in all topics and clusters. It is made of what every release stores with a record: the revision
// and index tell apart the messages of a cluster, and the publisher's random tag and time those of different clusters.
// The zero value is that of a message whose record is not known.
type UID struct {
	revision client.Revision
	index    uint64 // as it is stored, before DecodeBatch may raise it
	tag      uint32
	time     int64

	text string // if it is set, the other fields are not used
}

// UIDOf returns the UID whose String is text.
func UIDOf(text string) UID { return UID{text: text} }

// String returns 32 hexadecimal digits, or nothing for the zero value. Receivers store it, so it must never change.
func (u UID) String() string {
	if u.revision == 0 {
		return u.text
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%d %d %d %d", u.revision, u.index, u.tag, u.time))
	return hex.EncodeToString(sum[:16])
}

// RedrivenUID returns the UID that the headers of a redriven message have. It is zero for other messages.
func RedrivenUID(header map[string]string) UID {
	if header[HeaderGroup] == "" {
		return UID{}
	}
	return UIDOf(header[HeaderUID])
}
