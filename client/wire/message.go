package wire

import "time"

// Control request types. All other request types are client.Operation values and carry
// a client.Call. Cancel and Credit apply to the request with the same ID, and get no
// reply.
const (
	Credit = 6 // grants Head.Credit more bytes to a watch
	Cancel = 7
	Ping   = 14
)

// A Head is the header of a request: the part that the connection itself needs.
type Head struct {
	ID      uint64
	Type    uint8         // request type; 0 if it is out of range
	Timeout time.Duration // measured from arrival, in whole microseconds; 0 means none
	Credit  uint64        // flow-control credit in bytes, for a watch or a Credit request
}

// MaxCredit is the maximum credit of a watch. The node caps larger grants.
const MaxCredit = 64 << 20

// maxTimeout caps a decoded timeout, in microseconds, so that it cannot overflow a
// Duration.
const maxTimeout = uint64(24 * time.Hour / time.Microsecond)

const headFields = 3

// AppendHead appends the start of a request payload. The caller must then append the
// given number of fields.
func AppendHead(b []byte, h Head, fields int) []byte {
	b = AppendArray(b, headFields+fields)
	b = AppendUint(b, h.ID)
	b = AppendUint(b, uint64(h.Type))
	return AppendUint(b, uint64(max(h.Timeout, 0)/time.Microsecond))
}

// Head decodes the output of AppendHead, and returns the number of fields that follow.
func (d *Decoder) Head() (h Head, fields int) {
	fields = d.Fields(headFields)
	h.ID = d.Uint()
	if t := d.Uint(); t <= 255 {
		h.Type = uint8(t)
	}
	h.Timeout = time.Duration(min(d.Uint(), maxTimeout)) * time.Microsecond
	return h, fields
}

// AppendSignal appends a control request (Credit, Cancel or Ping) as one frame.
func AppendSignal(b []byte, h Head) []byte {
	b, at := OpenFrame(b)
	if h.Type == Credit {
		b = AppendUint(AppendHead(b, h, 1), h.Credit)
	} else {
		b = AppendHead(b, h, 0)
	}
	return SealFrame(b, at)
}

// A ReplyType says what a reply carries.
type ReplyType uint8

// The reply types. Each comment lists the fields of the reply. After those fields comes
// a consistency token or nil, and possibly newer fields that older clients skip.
const (
	Error    ReplyType = iota + 1 // a Failure
	Written                       // the version, and whether something was deleted
	Found                         // an entry
	Page                          // a page of a listing: whether more entries follow, and the entries; their revision comes after the consistency token
	Opened                        // the watch was accepted, and events follow; the placement table of a strong keyspace comes after the consistency token
	Happened                      // events of a watch
	Document                      // bytes, whose meaning depends on the request
	Done                          // success without a result
	Draining                      // sent with ID 0: the node is shutting down and accepts no more requests
)

// AppendReplyHead appends the start of a reply payload. The caller must then append the
// given number of fields, followed by a consistency token (see AppendToken).
func AppendReplyHead(b []byte, id uint64, t ReplyType, fields int) []byte {
	b = AppendArray(b, 3+fields)
	b = AppendUint(b, id)
	return AppendUint(b, uint64(t))
}

// ReplyHead decodes the output of AppendReplyHead, and returns the number of fields
// that follow.
func (d *Decoder) ReplyHead() (id uint64, t ReplyType, fields int) {
	fields = d.Fields(2)
	return d.Uint(), ReplyType(min(d.Uint(), 255)), fields
}

// AppendWord appends a reply without fields as one frame.
func AppendWord(b []byte, id uint64, t ReplyType) []byte {
	b, at := OpenFrame(b)
	return SealFrame(AppendNil(AppendReplyHead(b, id, t, 0)), at)
}

// AppendToken appends a reply's consistency token, or nil if token is empty.
func AppendToken(b []byte, token string) []byte {
	if token == "" {
		return AppendNil(b)
	}
	return AppendBin(b, token)
}

// A Failure is the content of an Error reply.
type Failure struct {
	Code    string // error code, as in the HTTP API
	Message string
	// Detail distinguishes errors that share a Code. Clients that do not recognize it
	// use Code alone.
	Detail string
	// Acked and Want describe an unmet write concern: how many replicas acknowledged
	// the write, and how many were required.
	Acked, Want uint64
	Token       string // consistency token, if the request asked for one
}

// AppendFailure appends an Error as one frame.
func AppendFailure(b []byte, id uint64, f *Failure) []byte {
	b, at := OpenFrame(b)
	b = AppendReplyHead(b, id, Error, 5)
	b = AppendBin(b, f.Code)
	b = AppendBin(b, f.Message)
	b = AppendUint(b, f.Acked)
	b = AppendUint(b, f.Want)
	b = AppendToken(b, f.Token)
	return SealFrame(AppendBin(b, f.Detail), at)
}

// Failure decodes the given number of fields of an Error reply. Older nodes send fewer
// fields.
func (d *Decoder) Failure(fields int) (f Failure) {
	if fields < 2 {
		d.Fail("required fields missing from the node's error reply")
		return f
	}
	f.Code, f.Message = d.Str(), d.Str()
	if fields -= 2; fields >= 2 {
		f.Acked, f.Want = d.Uint(), d.Uint()
		fields -= 2
	}
	if fields > 0 {
		f.Token = d.Str()
		fields--
	}
	if fields > 0 {
		f.Detail = d.Str()
		fields--
	}
	d.Skip(fields, 0)
	return f
}
