package etcd

import (
	"context"
	"fmt"
	"strings"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

// etcd publishes the generated code for its lock and election services only in its server
// module, which would add etcd's whole server to our dependencies. This file describes the
// few messages at run time instead. They are not registered globally, so an application
// can link both.

// electionMessages lists the fields of each message as "name type", in the order of their
// numbers, which start at 1. Messages with the same fields share an entry, because
// message names are not sent.
var electionMessages = map[string][]string{
	"LockRequest":      {"name bytes", "lease int64"},
	"LockResponse":     {"header .etcdserverpb.ResponseHeader", "key bytes"},
	"UnlockRequest":    {"key bytes"},
	"CampaignRequest":  {"name bytes", "lease int64", "value bytes"},
	"CampaignResponse": {"header .etcdserverpb.ResponseHeader", "leader LeaderKey"},
	"LeaderKey":        {"name bytes", "key bytes", "rev int64", "lease int64"},
	"LeaderRequest":    {"name bytes"},
	"LeaderResponse":   {"header .etcdserverpb.ResponseHeader", "kv .mvccpb.KeyValue"},
	"ProclaimRequest":  {"leader LeaderKey", "value bytes"},
	"ResignRequest":    {"leader LeaderKey"},
	"HeaderResponse":   {"header .etcdserverpb.ResponseHeader"}, // of Unlock, Proclaim and Resign
}

// electionSchema returns the descriptors of electionMessages.
var electionSchema = sync.OnceValue(func() protoreflect.MessageDescriptors {
	file := &descriptorpb.FileDescriptorProto{Name: new("meshkv/election.proto"), Package: new("meshkv.election"), Syntax: new("proto3")}
	for _, m := range []any{&pb.ResponseHeader{}, &mvccpb.KeyValue{}} {
		file.Dependency = append(file.Dependency, messageOf(m).ProtoReflect().Descriptor().ParentFile().Path())
	}
	for name, fields := range electionMessages {
		m := &descriptorpb.DescriptorProto{Name: &name}
		for i, text := range fields {
			name, kind, _ := strings.Cut(text, " ")
			f := &descriptorpb.FieldDescriptorProto{Name: &name, Number: new(int32(i + 1)), Label: descriptorpb.FieldDescriptorProto_LABEL_OPTIONAL.Enum()}
			switch kind {
			case "bytes":
				f.Type = descriptorpb.FieldDescriptorProto_TYPE_BYTES.Enum()
			case "int64":
				f.Type = descriptorpb.FieldDescriptorProto_TYPE_INT64.Enum()
			default:
				f.Type, f.TypeName = descriptorpb.FieldDescriptorProto_TYPE_MESSAGE.Enum(), &kind
			}
			m.Field = append(m.Field, f)
		}
		file.MessageType = append(file.MessageType, m)
	}
	d, err := protodesc.NewFile(file, protoregistry.GlobalFiles)
	if err != nil {
		panic(fmt.Sprintf("etcd: invalid electionMessages: %v", err))
	}
	return d.Messages()
})

// A message is a value of one of electionMessages.
type message struct{ protoreflect.Message }

// newMessage returns a message of the named type. The values are those of its first
// fields: a []byte, an int64 or a message for each.
func newMessage(name protoreflect.Name, values ...any) message {
	m := dynamicpb.NewMessage(electionSchema().ByName(name))
	for i, v := range values {
		if m.Descriptor().Fields().Get(i).Message() != nil {
			v = messageOf(v).ProtoReflect()
		}
		m.Set(m.Descriptor().Fields().Get(i), protoreflect.ValueOf(v))
	}
	return message{m}
}

func (m message) field(name protoreflect.Name) protoreflect.Value {
	return m.Get(m.Descriptor().Fields().ByName(name))
}

// method describes a unary method of the lock or the election service.
func (e *election) method(name string, request protoreflect.Name, call func(context.Context, message) (message, error)) method {
	return method{
		name:       name,
		newRequest: func() any { return newMessage(request).Interface() },
		call: func(ctx context.Context, in any) (any, error) {
			ctx, cancel := e.untilStop(ctx)
			defer cancel()
			out, err := call(ctx, message{messageOf(in).ProtoReflect()})
			if err != nil {
				return nil, e.unlessStopped(err)
			}
			return out.Interface(), nil
		},
	}
}
