package web

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"io"
	"net/http"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

// marshaler is the JSON of etcd: names as in the protocol's files, no zero values, unknown fields are ignored.
type marshaler struct{ runtime.JSONPb }

func newMarshaler() *marshaler {
	return &marshaler{runtime.JSONPb{
		MarshalOptions:   protojson.MarshalOptions{UseProtoNames: true},
		UnmarshalOptions: protojson.UnmarshalOptions{DiscardUnknown: true},
	}}
}

// errorBody is an error as all versions of etcd say it, for clients that know one of them.
type errorBody struct {
	Error   string `json:"error"`
	Message string `json:"message"`
	Code    int    `json:"code"`
}

// streamError is the same on a stream.
type streamError struct {
	GRPCCode   int    `json:"grpc_code"`
	HTTPCode   int    `json:"http_code"`
	Message    string `json:"message"`
	HTTPStatus string `json:"http_status"`
	Code       int    `json:"code"`
}

// statusMessage is google.rpc.Status.
type statusMessage interface {
	GetCode() int32
	GetMessage() string
}

// Delimiter implements runtime.Delimited. It is empty, because the runtime writes it separately: after a large document it
// would be an HTTP chunk of its own, and clients such as etcd3gw parse each chunk as a document.
func (*marshaler) Delimiter() []byte { return nil }

// Marshal implements runtime.Marshaler. A document of a stream, which the runtime wraps in a map, ends with a newline.
func (m *marshaler) Marshal(v any) ([]byte, error) {
	document, err := m.encode(v)
	if err != nil {
		return nil, err
	}
	if _, unary := v.(proto.Message); unary {
		return document, nil
	}
	return append(document, '\n'), nil
}

func (m *marshaler) encode(v any) ([]byte, error) {
	chunk, _ := v.(map[string]proto.Message) // what the runtime makes of an error on a stream
	if s, ok := chunk["error"].(statusMessage); ok {
		code := runtime.HTTPStatusFromCode(codes.Code(s.GetCode()))
		return plain(map[string]streamError{"error": {
			GRPCCode: int(s.GetCode()), HTTPCode: code, Message: s.GetMessage(),
			HTTPStatus: http.StatusText(code), Code: int(s.GetCode()),
		}}), nil
	}
	b, err := m.encodeWithSpaces(v)
	if err != nil {
		return nil, err
	}
	// protojson varies its whitespace on purpose; clients get the same bytes from every build.
	return compact(b)
}

// compact removes the whitespace of a document. Unlike json.Compact, it writes into a buffer that is sized in advance.
func compact(document []byte) ([]byte, error) {
	out := bytes.NewBuffer(make([]byte, 0, len(document)*3/2)) // the encoder grows a buffer that it has nearly filled
	err := jsontext.NewEncoder(out, jsontext.PreserveRawStrings(true)).WriteValue(document)
	return bytes.TrimSuffix(out.Bytes(), []byte("\n")), err
}

// encodeWithSpaces returns protojson's encoding. It sizes a message's buffer in advance, because growing it allocates five
// times the document, and a member with a large store has little headroom for garbage.
func (m *marshaler) encodeWithSpaces(v any) ([]byte, error) {
	message, unary := v.(proto.Message)
	if !unary {
		return m.JSONPb.Marshal(v)
	}
	estimate := proto.Size(message) * 3 / 2 // base64 takes 4/3; the rest is for the fields' names
	return m.MarshalAppend(make([]byte, 0, estimate), message)
}

// plain is JSON as it is, without HTML's entities.
func plain[T errorBody | map[string]streamError | Versions](v T) []byte {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	_ = e.Encode(v) // strings and numbers always encode
	return bytes.TrimSuffix(b.Bytes(), []byte("\n"))
}

// NewDecoder implements runtime.Marshaler. The body of a stream keeps the errors to itself: see [documents].
func (m *marshaler) NewDecoder(r io.Reader) runtime.Decoder {
	d := m.JSONPb.NewDecoder(r)
	body, ok := r.(*documents)
	if !ok {
		return d
	}
	return runtime.DecoderFunc(func(v any) error { return body.decode(d, v) })
}

// writeError answers a request with an error.
func writeError(w http.ResponseWriter, err error) {
	s := status.Convert(err)
	h := w.Header()
	h.Del("Trailer")
	h.Del("Transfer-Encoding")
	h.Set("Content-Type", "application/json")
	if s.Code() == codes.Unauthenticated {
		h.Set("WWW-Authenticate", s.Message())
	}
	w.WriteHeader(runtime.HTTPStatusFromCode(s.Code()))
	_, _ = w.Write(plain(errorBody{Error: s.Message(), Message: s.Message(), Code: int(s.Code())}))
}
