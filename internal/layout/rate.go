package layout

// RateRoot is the prefix of the keys of all rate limiters.
const RateRoot = "rate/"

// RateKey returns the key of a token bucket. The limiter's name and its user's key were escaped by names.Join.
func RateKey(name, key string) string { return RateRoot + name + "/" + key }
