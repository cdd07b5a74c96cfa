package layout

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"
)

// TruncateText prepares a user's text, such as a lock's owner or an error message, for a stored value. The result is valid
// UTF-8 of at most limit bytes, so that JSON stores it unchanged. No character is split.
func TruncateText(text string, limit int) string {
	text = strings.ToValidUTF8(text, "\uFFFD")
	if len(text) <= limit {
		return text
	}
	return strings.ToValidUTF8(text[:limit], "")
}

// IdentityDigest distinguishes identities, such as the owners of locks, that [TruncateText] would make equal. It returns
// the SHA-256 hash of an identity that TruncateText changes, and "" for any other identity. Two identities are equal if
// they have the same truncated text and the same digest.
func IdentityDigest(identity string, limit int) string {
	if TruncateText(identity, limit) == identity {
		return ""
	}
	sum := sha256.Sum256([]byte(identity))
	return hex.EncodeToString(sum[:])
}
