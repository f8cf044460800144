package driver

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"maps"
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

	"github.com/csi-sidecars/external-provisioner/pkg/base/mountoption"
)

// logCalls is the gRPC interceptor that logs the request and response of a CSI call at verbosity 5.
// A driver may quote a secret of the request anywhere. So logCalls removes those secrets from the
// logged messages and, at any verbosity, from the error that it returns.
func logCalls(
	ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoker grpc.UnaryInvoker,
	opts ...grpc.CallOption,
) error {
	logger := klog.FromContext(ctx).V(5)
	if logger.Enabled() {
		logger.Info("GRPC call", "method", method, "request", formatForLog(decodeRequirements(req), secretsOf(req)))
	}
	err := invoker(ctx, method, req, reply, cc, opts...)
	if err != nil {
		err = redactError(err, secretsOf(req))
	}
	if logger.Enabled() {
		logger.Info("GRPC response", "method", method, "response", formatForLog(reply, secretsOf(req)), "err", err)
	}
	return err
}

// formatForLog returns the message as a line of JSON without secrets.
func formatForLog(message any, toRemove secrets) string {
	return toRemove.redact(protosanitizer.StripSecrets(message).String())
}

// decodeRequirements returns the request with its accessibility requirements decoded. Package
// topology may have encoded them in advance, and in that form they would be missing from the log.
func decodeRequirements(req any) any {
	create, ok := req.(*csi.CreateVolumeRequest)
	if !ok || len(create.GetAccessibilityRequirements().ProtoReflect().GetUnknown()) == 0 {
		return req
	}

	encoded, err := proto.Marshal(create)
	if err != nil {
		return req
	}
	plain := &csi.CreateVolumeRequest{}
	if err := proto.Unmarshal(encoded, plain); err != nil {
		return req
	}
	return plain
}

// redactError removes secrets from the message of err. If the request had secrets, it also drops
// the details of the gRPC status, which nothing uses.
func redactError(err error, toRemove secrets) error {
	if err == nil || len(toRemove) == 0 {
		return err
	}
	s := status.Convert(err)
	text := toRemove.redact(err.Error())
	if text == err.Error() && len(s.Proto().GetDetails()) == 0 {
		return err
	}
	return status.Error(s.Code(), toRemove.redact(s.Message()))
}

const (
	stripped = "***stripped***"
	// minSecretLength is the length below which the value of a secret is not replaced. Replacing
	// each "1" or "no" would make errors unreadable.
	minSecretLength = 4
	// minPartLength is the length below which a part of a secret, such as one line, is not searched
	// for separately. The same minimum applies to the search for base64 encodings.
	minPartLength = 8
	// maxEscapeDepth is the maximum number of nested escapes that are decoded.
	maxEscapeDepth = 3
)

// secretHolder is a CSI request with secrets. If such a request didn't implement this interface, its
// secrets could reach logs and events.
type secretHolder interface{ GetSecrets() map[string]string }

// capabilityHolder is a CSI request with mount flags, which can contain passwords.
type capabilityHolder interface {
	GetVolumeCapabilities() []*csi.VolumeCapability
}

var (
	_ capabilityHolder = (*csi.CreateVolumeRequest)(nil)
	_ capabilityHolder = (*csi.GetCapacityRequest)(nil)

	_ secretHolder = (*csi.CreateVolumeRequest)(nil)
	_ secretHolder = (*csi.DeleteVolumeRequest)(nil)
)

// secrets are byte sequences to remove from texts.
type secrets [][]byte

// secretsOf returns the forms in which a driver might quote the secrets of req. The forms are each
// whole value, each line and JSON string within a value, and their URL and base64 encodings.
func secretsOf(req any) secrets {
	values := mountPasswordsOf(req)
	if holder, ok := req.(secretHolder); ok {
		values = slices.AppendSeq(values, maps.Values(holder.GetSecrets()))
	}

	var all secrets
	for _, value := range values {
		// Values from files end with a newline, which drivers trim.
		trimmed := strings.TrimSpace(value)
		if len(trimmed) < minSecretLength {
			continue
		}
		all = append(all, withURLForms(trimmed)...)
		for _, part := range append(partsOf(trimmed), trimmed) {
			if len(part) >= minPartLength {
				all = append(append(all, withURLForms(part)...), base64Of(part)...)
			}
		}
	}
	return all
}

// mountPasswordsOf returns the passwords in the mount flags of req. It also returns each of those flags
// as a whole, because a password can be too short to be replaced by itself, or contain a comma.
func mountPasswordsOf(req any) (values []string) {
	holder, ok := req.(capabilityHolder)
	if !ok {
		return nil
	}
	for _, capability := range holder.GetVolumeCapabilities() {
		for _, flag := range capability.GetMount().GetMountFlags() {
			for option := range strings.SplitSeq(flag, ",") {
				if _, password, found := mountoption.Cut(option); found {
					values = append(values, flag, password)
				}
			}
		}
	}
	return values
}

// withURLForms returns the text itself, and the text as escaped in the path and the query of a URL.
// redact also decodes URLs, but that isn't enough: if a broken escape such as "%4" precedes the
// secret, decoding takes the secret's first character for the rest of that escape.
func withURLForms(text string) [][]byte {
	var forms [][]byte
	for _, form := range slices.Compact([]string{text, url.PathEscape(text), url.QueryEscape(text)}) {
		forms = append(forms, []byte(form))
	}
	return forms
}

// partsOf returns the lines of a secret or, for JSON, its strings and their lines.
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

// base64Of returns the ways in which part can appear in the base64 encoding of a longer text. Base64
// encodes groups of three bytes, and part can begin at any offset in a group. So there are three
// forms for each of the two alphabets.
func base64Of(part string) [][]byte {
	var all [][]byte
	for offset := range 3 {
		bits := 8 * (offset + len(part))
		for _, encoding := range []*base64.Encoding{base64.RawStdEncoding, base64.RawURLEncoding} {
			text := encoding.EncodeToString(append(make([]byte, offset), part...))
			// A character encodes six bits. Leave out the first and last characters if they also
			// depend on the bytes around part.
			all = append(all, []byte(text[(8*offset+5)/6:bits/6]))
		}
	}
	return all
}

// span is the part text[from:to] of a text.
type span struct {
	from int
	to   int
}

// redact replaces the secrets in text, even where they are escaped as in Go, C, JSON or a URL, up
// to maxEscapeDepth levels deep.
func (s secrets) redact(text string) string {
	var found []span
	notDecoded(text).visitDecodings(maxEscapeDepth, func(form decodedText) {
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
	for i, match := range found {
		if i == 0 || match.from > end { // Adjacent and overlapping matches are replaced together.
			out.WriteString(text[end:match.from] + stripped)
		}
		end = max(end, match.to)
	}
	out.WriteString(text[end:])
	return out.String()
}

// decodedText is a text in which some escapes have been decoded. It remembers where each byte came
// from, so that a secret that is found in the decoded text can be replaced in the original.
type decodedText struct {
	text []byte
	// offsets[i] is the position of text[i] in the original. A last entry marks the end.
	offsets []int32
}

// find returns where the original text contains the secret.
func (d decodedText) find(secret []byte) []span {
	var found []span
	for at := 0; ; at++ {
		next := bytes.Index(d.text[at:], secret)
		if next < 0 {
			return found
		}
		at += next
		found = append(found, span{int(d.offsets[at]), int(d.offsets[at+len(secret)])})
	}
}

func notDecoded(text string) decodedText {
	plain := decodedText{text: []byte(text), offsets: make([]int32, len(text)+1)}
	for i := range plain.offsets {
		plain.offsets[i] = int32(i)
	}
	return plain
}

// visitDecodings calls visit with d, and with each text that results from up to depth rounds of
// decoding. It works depth first, so it keeps at most depth results in memory.
func (d decodedText) visitDecodings(depth int, visit func(decodedText)) {
	visit(d)
	if depth == 0 {
		return
	}
	for _, escaping := range []struct {
		mark        byte // Only a text with this byte is worth decoding.
		unescapeOne unescape
	}{{'\\', unescapeBackslash}, {'%', unescapeURLPath}, {'+', unescapeURLQuery}} {
		if bytes.IndexByte(d.text, escaping.mark) < 0 {
			continue
		}
		if further := d.decode(escaping.unescapeOne); !bytes.Equal(further.text, d.text) {
			further.visitDecodings(depth-1, visit)
		}
	}
}

// decode decodes all escapes of one kind.
func (d decodedText) decode(unescapeOne unescape) decodedText {
	next := decodedText{text: make([]byte, 0, len(d.text)), offsets: make([]int32, 0, len(d.offsets))}
	for at := 0; at < len(d.text); {
		value, length := unescapeOne(d.text[at:])
		if length == 0 { // No escape begins here, so copy one byte.
			value = d.text[at : at+1]
			length = 1
		}
		for range value {
			next.offsets = append(next.offsets, d.offsets[at])
		}
		next.text = append(next.text, value...)
		at += length
	}
	next.offsets = append(next.offsets, d.offsets[len(d.text)])
	return next
}

// unescape decodes an escape at the start of a text. It returns the decoded bytes and the length of
// the escape, which is zero if the text doesn't start with one.
type unescape func(text []byte) (value []byte, length int)

// maxEscapeLength is the length of the longest escape: a surrogate pair in JSON.
const maxEscapeLength = 12

// unescapeBackslash decodes the escapes of strings in Go, C and JSON.
func unescapeBackslash(text []byte) (value []byte, length int) {
	escape := string(text[:min(len(text), maxEscapeLength)])
	if strings.HasPrefix(escape, `\/`) { // Only JSON has this escape.
		return []byte("/"), 2
	}
	// JSON writes a character above U+FFFF as a surrogate pair: two \uXXXX escapes of six bytes each.
	if high, ok := hexAfter(`\u`, escape, 4); ok && utf16.IsSurrogate(high) {
		if low, ok := hexAfter(`\u`, escape[6:], 4); ok {
			return utf8.AppendRune(nil, utf16.DecodeRune(high, low)), 12
		}
		return utf8.AppendRune(nil, high), 6
	}

	// UnquoteChar accepts \" only within double quotes and \' only within single quotes, so try both.
	for _, quote := range []byte{'"', '\''} {
		char, multibyte, rest, err := strconv.UnquoteChar(escape, quote)
		switch {
		case err != nil || escape[0] != '\\': // It isn't an escape within this kind of quote.
		case multibyte:
			return utf8.AppendRune(nil, char), len(escape) - len(rest)
		default:
			return []byte{byte(char)}, len(escape) - len(rest) //nolint:gosec // The value fits in a byte.
		}
	}
	return nil, 0
}

// unescapeURLPath decodes escapes in the path of a URL.
func unescapeURLPath(text []byte) (value []byte, length int) {
	if char, ok := hexAfter("%", string(text[:min(len(text), 3)]), 2); ok {
		return []byte{byte(char)}, 3 //nolint:gosec // Two hex digits fit in a byte.
	}
	return nil, 0
}

// unescapeURLQuery decodes escapes in the query of a URL.
func unescapeURLQuery(text []byte) (value []byte, length int) {
	if text[0] == '+' {
		return []byte{' '}, 1
	}
	return unescapeURLPath(text)
}

// hexAfter returns the hexadecimal number that follows prefix at the start of text, if there is one.
func hexAfter(prefix, text string, digits int) (rune, bool) {
	number, ok := strings.CutPrefix(text, prefix)
	if !ok || len(number) < digits {
		return 0, false
	}
	char, err := strconv.ParseUint(number[:digits], 16, 31)
	return rune(char), err == nil
}
