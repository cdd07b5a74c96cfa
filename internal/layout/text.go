package layout

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"
)

// TruncateText returns text as valid UTF-8 of at most limit bytes, so that JSON
// stores it unchanged. It never splits a character.
func TruncateText(text string, limit int) string {
	text = strings.ToValidUTF8(text, "\uFFFD")
	if len(text) <= limit {
		return text
	}
	return strings.ToValidUTF8(text[:limit], "")
}

// IdentityDigest returns the SHA-256 hash of an identity that [TruncateText] changes, and ""
// for any other. Two identities are equal if both their truncated texts and their
// digests are.
func IdentityDigest(identity string, limit int) string {
	if TruncateText(identity, limit) == identity {
		return ""
	}
	sum := sha256.Sum256([]byte(identity))
	return hex.EncodeToString(sum[:])
}
