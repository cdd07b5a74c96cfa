package admission

import (
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// What the parts of a message take once they are decoded, beyond their bytes.
const (
	// messageStructBytes covers the largest struct in a request, and the pointers to it.
	messageStructBytes = 192
	// elementBytes covers one element of a list of strings, which grows by doubling.
	elementBytes = 48
	// numberBytes covers one byte of a packed list of numbers.
	numberBytes = 8
	// levelBytes is the stack that the functions which walk a message take for one level of nesting.
	levelBytes = 1 << 10
)

// shape tells, by field number, which fields of a message type take more memory than their encoding.
type shape []fieldShape

type fieldShape struct {
	message       *shape
	each, perByte int64
}

var shapes sync.Map // protoreflect.MessageDescriptor to *shape

func shapeOf(d protoreflect.MessageDescriptor) *shape {
	s, ok := shapes.Load(d)
	if !ok {
		s, _ = shapes.LoadOrStore(d, newShape(d, make(map[protoreflect.MessageDescriptor]*shape)))
	}
	return s.(*shape)
}

func newShape(d protoreflect.MessageDescriptor, known map[protoreflect.MessageDescriptor]*shape) *shape {
	if s := known[d]; s != nil {
		return s
	}
	s := new(shape)
	known[d] = s
	for i := range d.Fields().Len() {
		var f fieldShape
		switch field := d.Fields().Get(i); {
		case field.Message() != nil:
			f = fieldShape{message: newShape(field.Message(), known), each: messageStructBytes}
		case field.IsList():
			f.each = elementBytes
			if field.Kind() != protoreflect.StringKind && field.Kind() != protoreflect.BytesKind {
				f.perByte = numberBytes
			}
		default:
			continue
		}
		number := int(d.Fields().Get(i).Number())
		*s = append(*s, make(shape, max(0, number+1-len(*s)))...)
		(*s)[number] = f
	}
	return s
}

// structBytes returns the memory that decoding b into m takes beyond len(b), at most. Two bytes can be a struct of a hundred.
func structBytes(m proto.Message, b []byte) int64 {
	return shapeOf(m.ProtoReflect().Descriptor()).structBytes(b)
}

func (s *shape) structBytes(b []byte) int64 {
	bytes, levels := s.measure(b, protowire.DefaultRecursionLimit)
	return bytes + levels*levelBytes
}

// measure stops where the decoder will: at what is malformed, or nested deeper than depth.
func (s *shape) measure(b []byte, depth int) (bytes, levels int64) {
	for len(*s) > 0 && len(b) > 0 && depth > 0 {
		number, typ, tag := protowire.ConsumeTag(b)
		if tag < 0 {
			break
		}
		var value []byte
		var n int
		if typ == protowire.BytesType {
			value, n = protowire.ConsumeBytes(b[tag:])
		} else {
			n = protowire.ConsumeFieldValue(number, typ, b[tag:])
		}
		if n < 0 {
			break
		}
		b = b[tag+n:]
		if int(number) >= len(*s) {
			continue
		}
		f := &(*s)[number]
		bytes += f.each + f.perByte*int64(len(value))
		if f.message != nil {
			inner, below := f.message.measure(value, depth-1)
			bytes += inner
			levels = max(levels, below+1)
		}
	}
	return bytes, levels
}
