package layout

import "strings"

// RateRoot is the prefix of the keys of all rate limiters.
const RateRoot = "rate/"

// RateKey returns the key of a token bucket. The limiter's name and its user's key were escaped by names.Join.
func RateKey(name, key string) string { return RateRoot + name + "/" + key }

// These stand between a [RateKey] and a client's random ID.
const (
	// RateClaimInfix is in the key that asks the next writer of the token bucket to take permits for the client.
	RateClaimInfix = ".claim."
	// RateGrantInfix is in the key that has those permits.
	RateGrantInfix = ".grant."
)

// BucketStart is how the value of a token bucket begins. Claims and grants begin so too, so that a scan skips them all.
const BucketStart = `{"tokens":`

// RateRootOf returns the namespace and [RateRoot] of a key that has the form of a [RateKey], or "". Only the value tells a
// token bucket from a key of a lock or service with a name such as "migrate/db".
func RateRootOf(key string) string {
	limiter, _ := Split(key)
	root := limiter[:strings.LastIndexByte(limiter, '/')+1]
	if !strings.HasSuffix(root, RateRoot) {
		return ""
	}
	return root
}

// isBucket reports whether a stored key is a token bucket. Its last segment is the user's, and so may equal its lease.
func isBucket(key string, value []byte) bool {
	if RateRootOf(key) == "" {
		return false
	}
	fields := fieldsOf(value)
	return fields["tokens"] != nil && fields["at"] != nil && fields["id"] != nil
}
