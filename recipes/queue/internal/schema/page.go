package schema

import "github.com/latchkey-go/latchkey/internal/traceback"

// ErrorMax limits the bytes of a job's last error in the store. One with a traceback has that limit only in a page.
const ErrorMax = 1024

// Finished is a job that has left its queue.
type Finished struct {
	Item    *Item
	State   string
	Started int64  // ms since 1970, of the attempt that has succeeded; otherwise 0
	Ended   int64  // ms since 1970
	Worker  string // "host:pid" of that attempt
	Result  []byte
}

// Encode returns a page with the job, of at most PageBytesMax. Pages can be concatenated. A job that does not fit loses
// its payload, then its result, and then its headers. Its other fields have limits, and always fit.
func (f Finished) Encode() []byte {
	it := *f.Item
	it.Tried = ""
	it.Hung = ""
	it.LastError = traceback.Cut(it.LastError, ErrorMax)
	f.Item = &it
	if page, ok := f.encodeIfFits(); ok {
		return page
	}
	it.Payload = nil
	if page, ok := f.encodeIfFits(); ok {
		return page
	}
	f.Result = nil
	if page, ok := f.encodeIfFits(); ok {
		return page
	}
	it.Header = nil
	return f.encode()
}

func (f Finished) encodeIfFits() (page []byte, ok bool) {
	if len(f.Item.Payload)+len(f.Result) > PageBytesMax {
		return nil, false // without copying them
	}
	page = f.encode()
	return page, len(page) <= PageBytesMax
}

func (f Finished) encode() []byte {
	const fixedBytes = 40 // at most, for the version, the state, the times and the lengths
	item := f.Item.Encode()
	b := make([]byte, 0, fixedBytes+len(f.Worker)+len(f.Result)+len(item))
	b = append(b, formatVersion)
	b = appendString(b, f.State)
	b = appendNumber(b, f.Started)
	b = appendNumber(b, f.Ended)
	b = appendString(b, f.Worker)
	b = appendBytes(b, f.Result)
	return appendBytes(b, item)
}

// DecodePage returns the jobs of a page, up to any damage.
func DecodePage(value []byte) (jobs []Finished) {
	for len(value) > 0 {
		r := newReader(value)
		f := Finished{State: r.string(), Started: r.number(), Ended: r.number(), Worker: r.string(), Result: r.bytes()}
		it, err := DecodeItem(KV{Value: r.bytes()}) // after damage in the fields above, the value is empty
		if err != nil {
			break
		}
		f.Item = it
		jobs = append(jobs, f)
		value = r.rest
	}
	return jobs
}
