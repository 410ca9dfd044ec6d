package services

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/meshkv/meshkv/client"
)

// grpcPrefix is the length of the prefix of a gRPC message: a compression flag, and the
// length of the message.
const grpcPrefix = 5

// probeGRPC calls grpc.health.v1.Health/Check. That is one HTTP/2 request with one field in
// each direction, for which applications that embed a node should not have to link gRPC.
func probeGRPC(ctx context.Context, dial dialFunc, c *client.HealthCheck) (client.CheckStatus, string, error) {
	addr, service, _ := strings.Cut(c.GRPC, "/")
	message := protowire.AppendString(protowire.AppendTag(nil, 1, protowire.BytesType), service)
	body := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message))), message...)
	target, protocols := url.URL{Scheme: "http", Host: addr, Path: "/grpc.health.v1.Health/Check"}, new(http.Protocols)
	protocols.SetUnencryptedHTTP2(!c.GRPCUseTLS)
	if protocols.SetHTTP2(c.GRPCUseTLS); c.GRPCUseTLS {
		target.Scheme = "https"
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, target.String(), bytes.NewReader(body))
	if err != nil {
		return "", "", err
	}
	req.Header = http.Header{"Content-Type": {"application/grpc"}, "Te": {"trailers"}, "User-Agent": {probeUserAgent}, ProbeHeader: {"1"}}
	transport := &http.Transport{
		Protocols: protocols,
		DialContext: func(context.Context, string, string) (net.Conn, error) {
			conn, err := dial(ctx, addr)
			if err == nil {
				context.AfterFunc(ctx, func() { conn.Close() }) // HTTP/2 would keep the connection
			}
			return conn, err
		},
		TLSClientConfig:        probeTLS(c),
		MaxResponseHeaderBytes: maxProbeHeaders,
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return "", "", err
	}
	defer resp.Body.Close()
	if body, err = io.ReadAll(io.LimitReader(resp.Body, maxOutput)); err != nil {
		return "", "", err
	}
	// A response without a message has its status in the headers.
	trailer := func(name string) string { return cmp.Or(resp.Trailer.Get(name), resp.Header.Get(name)) }
	switch code := trailer("Grpc-Status"); code {
	case "0":
		return grpcHealth(body)
	case "":
		return "", "", fmt.Errorf("the response is not gRPC; its HTTP status is %s", resp.Status)
	default:
		text, _ := url.PathUnescape(trailer("Grpc-Message")) // the code suffices if the text is malformed
		return "", "", fmt.Errorf("error code %s: %s", code, text)
	}
}

// grpcHealth decodes a HealthCheckResponse, whose field 1 is the serving status.
func grpcHealth(body []byte) (client.CheckStatus, string, error) {
	errMalformed := errors.New("malformed response")
	if len(body) < grpcPrefix || body[0] != 0 || int64(binary.BigEndian.Uint32(body[1:])) != int64(len(body)-grpcPrefix) {
		return "", "", errMalformed
	}
	var status uint64
	for message := body[grpcPrefix:]; len(message) > 0; {
		number, kind, size := protowire.ConsumeField(message)
		if size < 0 {
			return "", "", errMalformed
		}
		if number == 1 && kind == protowire.VarintType {
			_, _, tag := protowire.ConsumeTag(message)
			status, _ = protowire.ConsumeVarint(message[tag:])
		}
		message = message[size:]
	}
	switch status {
	case 1:
		return client.CheckPassing, "SERVING", nil
	case 2:
		return client.CheckCritical, "NOT_SERVING", nil
	}
	return client.CheckCritical, "UNKNOWN", nil
}
