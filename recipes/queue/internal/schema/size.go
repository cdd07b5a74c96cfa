package schema

// JobOverhead is what a job is charged beyond its payload, headers, key text and tenant, in bytes.
const JobOverhead = 256

// Size returns the bytes that a job is charged in the store.
func (it *Item) Size() int {
	n := len(it.Payload) + len(it.KeyText) + len(it.Tenant) + JobOverhead
	for k, v := range it.Header {
		n += len(k) + len(v)
	}
	return n
}
