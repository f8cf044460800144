package driver

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/kubernetes-csi/csi-lib-utils/protosanitizer"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"k8s.io/klog/v2"
)

// logCalls logs the request and response of a call at verbosity 5. It removes secrets from them and from the error.
func logCalls(
	ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoker grpc.UnaryInvoker,
	opts ...grpc.CallOption,
) error {
	logger := klog.FromContext(ctx).V(5)
	if logger.Enabled() {
		logger.Info("GRPC call", "method", method, "request", visible(readable(req), secretsOf(req)))
	}
	err := invoker(ctx, method, req, reply, cc, opts...)
	if err != nil {
		err = redactError(err, secretsOf(req))
	}
	if logger.Enabled() {
		logger.Info("GRPC response", "method", method, "response", visible(reply, secretsOf(req)), "err", err)
	}
	return err
}

// visible returns the message as a line of JSON without secrets.
func visible(message any, hidden secrets) string {
	return hidden.redact(protosanitizer.StripSecrets(message).String())
}

// readable returns the request with its accessibility requirements decoded, if package topology has encoded them. They
// would be missing in the log.
func readable(req any) any {
	create, ok := req.(*csi.CreateVolumeRequest)
	if !ok || len(create.GetAccessibilityRequirements().ProtoReflect().GetUnknown()) == 0 {
		return req
	}
	bytes, err := proto.Marshal(create)
	if err != nil {
		return req
	}
	plain := &csi.CreateVolumeRequest{}
	if err := proto.Unmarshal(bytes, plain); err != nil {
		return req
	}
	return plain
}

// redactError removes secrets from the message of err, and the details of its status, which nothing uses, if there are
// secrets.
func redactError(err error, hidden secrets) error {
	if err == nil || len(hidden) == 0 {
		return err
	}
	s := status.Convert(err)
	text := hidden.redact(err.Error())
	if text == err.Error() && len(s.Proto().GetDetails()) == 0 {
		return err
	}
	return status.Error(s.Code(), hidden.redact(s.Message()))
}

const (
	stripped = "***stripped***"
	// minSecret is the minimum length of a value that is replaced. Replacing each "1" or "no" would make errors
	// unreadable.
	minSecret = 4
	// minPart is the minimum length of a part of a value: a line, a string in JSON, or base64.
	minPart = 8
	// maxDecoded is the maximum number of nested escapes that are decoded.
	maxDecoded = 3
)

// secretHolder is a request with secrets. Those of any other would reach logs and events.
type secretHolder interface{ GetSecrets() map[string]string }

var (
	_ secretHolder = (*csi.CreateVolumeRequest)(nil)
	_ secretHolder = (*csi.DeleteVolumeRequest)(nil)
)

// secrets are byte sequences to remove from texts.
type secrets [][]byte

// secretsOf returns the values of the secrets in req, their lines, the strings of values in JSON, and the base64 of all
// these.
func secretsOf(req any) secrets {
	holder, ok := req.(secretHolder)
	if !ok {
		return nil
	}
	var all secrets
	for _, value := range holder.GetSecrets() {
		// Values from files end with a newline, which drivers trim.
		trimmed := strings.TrimSpace(value)
		if len(trimmed) < minSecret {
			continue
		}
		all = append(all, withURLForms(trimmed)...)
		for _, part := range append(partsOf(trimmed), trimmed) {
			if len(part) >= minPart {
				all = append(append(all, withURLForms(part)...), base64Of(part)...)
			}
		}
	}
	return all
}

// withURLForms returns the text, and how the query and the path of a URL spell it. Decoding alone would miss those
// forms after a broken escape such as "%4", which takes their first characters for its own.
func withURLForms(text string) [][]byte {
	var forms [][]byte
	for _, form := range slices.Compact([]string{text, url.PathEscape(text), url.QueryEscape(text)}) {
		forms = append(forms, []byte(form))
	}
	return forms
}

// partsOf returns the parts of a secret that an error may quote: its lines or, for JSON, its strings and their lines.
func partsOf(secret string) []string {
	var document any
	if json.Unmarshal([]byte(secret), &document) == nil {
		return stringsIn(document)
	}
	return linesOf(secret)
}

func linesOf(text string) []string {
	var lines []string
	for line := range strings.Lines(text) {
		lines = append(lines, strings.TrimSpace(line))
	}
	return lines
}

// stringsIn returns the strings of a decoded JSON document, and their lines.
func stringsIn(document any) []string {
	var all []string
	switch value := document.(type) {
	case string:
		all = append(linesOf(value), strings.TrimSpace(value))
	case []any:
		for _, item := range value {
			all = append(all, stringsIn(item)...)
		}
	case map[string]any:
		for _, item := range value {
			all = append(all, stringsIn(item)...)
		}
	}
	return all
}

// base64Of returns what the base64 of a longer text that contains part may contain, for each of the three alignments of
// part and for both alphabets.
func base64Of(part string) [][]byte {
	var all [][]byte
	for offset := range 3 {
		bits := 8 * (offset + len(part))
		for _, encoding := range []*base64.Encoding{base64.RawStdEncoding, base64.RawURLEncoding} {
			text := encoding.EncodeToString(append(make([]byte, offset), part...))
			all = append(all, []byte(text[(8*offset+5)/6:bits/6])) // without the characters that also encode adjacent bytes
		}
	}
	return all
}

// span is the part text[from:to] of a text.
type span struct{ from, to int }

// redact replaces the secrets in text, also where they are escaped as in Go, C, JSON or a URL, up to maxDecoded times.
func (s secrets) redact(text string) string {
	var found []span
	notDecoded(text).each(maxDecoded, func(form decoded) {
		for _, secret := range s {
			found = append(found, form.find(secret)...)
		}
	})
	if len(found) == 0 {
		return text
	}
	slices.SortFunc(found, func(a, b span) int { return a.from - b.from })
	var out strings.Builder
	end := 0
	for i, f := range found {
		if i == 0 || f.from > end { // adjacent and overlapping spans are replaced together
			out.WriteString(text[end:f.from] + stripped)
		}
		end = max(end, f.to)
	}
	out.WriteString(text[end:])
	return out.String()
}

// decoded is a text with some escapes decoded. from has the offset in the original text of each byte and of the end.
type decoded struct {
	text []byte
	from []int32
}

// find returns where the original text contains the secret.
func (d decoded) find(secret []byte) []span {
	var found []span
	for at := 0; ; at++ {
		next := bytes.Index(d.text[at:], secret)
		if next < 0 {
			return found
		}
		at += next
		found = append(found, span{int(d.from[at]), int(d.from[at+len(secret)])})
	}
}

func notDecoded(text string) decoded {
	plain := decoded{text: []byte(text), from: make([]int32, len(text)+1)}
	for i := range plain.from {
		plain.from[i] = int32(i)
	}
	return plain
}

// each calls visit with the text and with all results of decoding it up to depth times. It keeps at most depth results
// in memory.
func (d decoded) each(depth int, visit func(decoded)) {
	visit(d)
	if depth == 0 {
		return
	}
	for _, way := range []struct {
		mark   byte // in all escapes
		decode unescape
	}{{'\\', backslash}, {'%', percent}, {'+', query}} {
		if bytes.IndexByte(d.text, way.mark) < 0 {
			continue
		}
		if further := d.decode(way.decode); !bytes.Equal(further.text, d.text) {
			further.each(depth-1, visit)
		}
	}
}

// decode decodes all escapes of one kind.
func (d decoded) decode(one unescape) decoded {
	next := decoded{text: make([]byte, 0, len(d.text)), from: make([]int32, 0, len(d.from))}
	for at := 0; at < len(d.text); {
		value, length := one(d.text[at:])
		if length == 0 {
			value = d.text[at : at+1]
			length = 1
		}
		for range value {
			next.from = append(next.from, d.from[at])
		}
		next.text = append(next.text, value...)
		at += length
	}
	next.from = append(next.from, d.from[len(d.text)])
	return next
}

// unescape decodes an escape at the start of a text. It returns the decoded bytes and the length of the escape, zero
// for none.
type unescape func(text []byte) (value []byte, length int)

// maxEscape is the length of the longest escape: a surrogate pair in JSON.
const maxEscape = 12

// backslash decodes the escapes of strings in Go, C and JSON.
func backslash(text []byte) (value []byte, length int) {
	escape := string(text[:min(len(text), maxEscape)])
	if strings.HasPrefix(escape, `\/`) { // only in JSON
		return []byte("/"), 2
	}
	if high, ok := hexAfter(`\u`, escape, 4); ok && utf16.IsSurrogate(high) {
		if low, ok := hexAfter(`\u`, escape[6:], 4); ok {
			return utf8.AppendRune(nil, utf16.DecodeRune(high, low)), 12
		}
		return utf8.AppendRune(nil, high), 6
	}
	for _, quote := range []byte{'"', '\''} {
		char, multibyte, rest, err := strconv.UnquoteChar(escape, quote)
		switch {
		case err != nil || escape[0] != '\\':
		case multibyte:
			return utf8.AppendRune(nil, char), len(escape) - len(rest)
		default:
			return []byte{byte(char)}, len(escape) - len(rest) //nolint:gosec // one byte
		}
	}
	return nil, 0
}

// percent decodes escapes in the path of a URL.
func percent(text []byte) (value []byte, length int) {
	if char, ok := hexAfter("%", string(text[:min(len(text), 3)]), 2); ok {
		return []byte{byte(char)}, 3 //nolint:gosec // two digits
	}
	return nil, 0
}

// query decodes escapes in the query of a URL.
func query(text []byte) (value []byte, length int) {
	if text[0] == '+' {
		return []byte{' '}, 1
	}
	return percent(text)
}

// hexAfter returns the hexadecimal number after a prefix.
func hexAfter(prefix, text string, digits int) (rune, bool) {
	number, ok := strings.CutPrefix(text, prefix)
	if !ok || len(number) < digits {
		return 0, false
	}
	char, err := strconv.ParseUint(number[:digits], 16, 31)
	return rune(char), err == nil
}
