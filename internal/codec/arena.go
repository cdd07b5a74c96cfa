package codec

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// slabMax is how many messages of one type an Arena keeps room for.
const slabMax = 1024

// Arena is memory for requests that are decoded, carried out and forgotten together. The zero value is ready, and one
// goroutine uses it at a time. What a nil Arena gives out is on the heap and shares nothing.
type Arena struct {
	txns     slab[txnOp]
	puts     slab[putOp]
	ranges   slab[rangeOp]
	deletes  slab[deleteOp]
	compares slab[pb.Compare]

	opLists      slab[*pb.RequestOp]
	compareLists slab[*pb.Compare]
}

// Put returns an empty request that is valid until Reset.
func (a *Arena) Put() *pb.PutRequest { return &a.putOp().body }

// Txn returns an empty request that is valid until Reset.
func (a *Arena) Txn() *pb.TxnRequest { return &a.txnOp().body }

// Unmarshal decodes b into m. What m holds is valid until Reset, and as long as nobody writes to b; but
// the key and the value of a put have memory of their own, and may be kept.
func (a *Arena) Unmarshal(b []byte, m proto.Message) error {
	if read(m, reader{b: b, owned: a != nil, arena: a}) {
		return nil
	}
	return proto.Unmarshal(b, m)
}

// Reset takes back all that was given out.
func (a *Arena) Reset() {
	a.txns.reset()
	a.puts.reset()
	a.ranges.reset()
	a.deletes.reset()
	a.compares.reset()
	a.opLists.reset()
	a.compareLists.reset()
}

func (a *Arena) txnOp() *txnOp {
	if a == nil {
		return new(txnOp)
	}
	return &a.txns.take(1)[0]
}

func (a *Arena) putOp() *putOp {
	if a == nil {
		return new(putOp)
	}
	return &a.puts.take(1)[0]
}

func (a *Arena) rangeOp() *rangeOp {
	if a == nil {
		return new(rangeOp)
	}
	return &a.ranges.take(1)[0]
}

func (a *Arena) deleteOp() *deleteOp {
	if a == nil {
		return new(deleteOp)
	}
	return &a.deletes.take(1)[0]
}

func (a *Arena) opList(n int) []*pb.RequestOp {
	if a == nil {
		return make([]*pb.RequestOp, n)
	}
	return a.opLists.take(n)
}

func (a *Arena) compareList(n int) []*pb.Compare {
	if a == nil {
		return newList[pb.Compare](n)
	}
	list, values := a.compareLists.take(n), a.compares.take(n)
	for i := range list {
		list[i] = &values[i]
	}
	return list
}

// slab gives out zero values. Those beyond its length are not given out.
type slab[T any] []T

func (s *slab[T]) take(n int) []T {
	if n > slabMax {
		return make([]T, n)
	}
	if len(*s)+n > cap(*s) {
		*s = make([]T, 0, min(2*cap(*s)+n, slabMax))
	}
	from := len(*s)
	*s = (*s)[:from+n]
	return (*s)[from : from+n : from+n]
}

func (s *slab[T]) reset() {
	clear(*s)
	*s = (*s)[:0]
}
