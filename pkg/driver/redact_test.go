package driver

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// Secrets appear neither in the log at verbosity 5 nor in errors.
func TestSecretsAreRedacted(t *testing.T) {
	t.Parallel()
	const password, short = "hunter2-hunter2", "a1"
	path := socketFile(t)
	fake := newFake("d")
	var got map[string]string
	fake.create = func(_ context.Context, req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
		got = req.GetSecrets()
		if req.GetName() == "quoted" {
			s, err := status.New(codes.InvalidArgument, "login root with "+password+" refused, code a1").WithDetails(wrapperspb.String(password))
			if err != nil {
				t.Error(err)
			}
			return nil, s.Err()
		}
		return &csi.CreateVolumeResponse{Volume: &csi.Volume{VolumeId: "id-1", VolumeContext: map[string]string{"login": password}}}, nil
	}
	fake.delete = func(context.Context, *csi.DeleteVolumeRequest) error {
		return status.Error(codes.Internal, "cannot log in with "+password)
	}
	fake.listen(t, path)
	ctx, log := withLogs(t)
	d := connect(t, ctx, Config{Address: path, Timeout: time.Minute})
	secrets := map[string]string{"password": password + "\n", "short": short}

	resp, err := d.CreateVolume(ctx, &csi.CreateVolumeRequest{Name: "plain", Secrets: secrets, Parameters: map[string]string{"tier": "gold"}})
	if err != nil {
		t.Fatal(err)
	}
	if got["password"] != password+"\n" || resp.GetVolume().GetVolumeContext()["login"] != password {
		t.Error("the call itself was changed by the redaction")
	}
	_, err = d.CreateVolume(ctx, &csi.CreateVolumeRequest{Name: "quoted", Secrets: secrets})
	if want := "login root with ***stripped*** refused, code a1"; status.Code(err) != codes.InvalidArgument || status.Convert(err).Message() != want {
		t.Errorf("error %v, want InvalidArgument with %q", err, want)
	}
	if len(status.Convert(err).Details()) != 0 {
		t.Error("the details with the secret were kept")
	}
	if err := d.DeleteVolume(ctx, &csi.DeleteVolumeRequest{VolumeId: "id-1", Secrets: secrets}); err == nil || strings.Contains(err.Error(), password) {
		t.Errorf("DeleteVolume: %v", err)
	}

	text := log.text()
	if strings.Contains(text, "hunter2") {
		t.Errorf("a secret is in the log:\n%s", text)
	}
	for _, want := range []string{"GRPC call", "GRPC response", "/csi.v1.Controller/CreateVolume", "tier", "gold", "id-1", "***stripped***"} {
		if !strings.Contains(text, want) {
			t.Errorf("%q is not in the log", want)
		}
	}
}

func TestMountPasswordsAreRedacted(t *testing.T) {
	t.Parallel()
	flags := []string{"noatime", "username=u,password=hunter2,vers=3", "pass=x9", "token=with,comma"}
	capabilities := []*csi.VolumeCapability{{
		AccessType: &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{MountFlags: flags}},
	}}
	for _, req := range []any{
		&csi.CreateVolumeRequest{VolumeCapabilities: capabilities},
		&csi.GetCapacityRequest{VolumeCapabilities: capabilities},
	} {
		ctx, log := withLogs(t)
		refuse := func(context.Context, string, any, any, *grpc.ClientConn, ...grpc.CallOption) error {
			return status.Error(codes.Internal, "mount -o vers=3,password=hunter2 has failed")
		}
		err := logCalls(ctx, "method", req, &csi.CreateVolumeResponse{}, nil, refuse)

		if got, want := status.Convert(err).Message(), "mount -o vers=3,password=***stripped*** has failed"; got != want {
			t.Errorf("%T: the error is %q, want %q", req, got, want)
		}
		const want = `["noatime","***stripped***","***stripped***","***stripped***"]`
		if text := strings.ReplaceAll(log.text(), `\"`, `"`); !strings.Contains(text, want) {
			t.Errorf("%T: the log lacks %s:\n%s", req, want, text)
		}
	}
}

func TestErrorsWithoutSecrets(t *testing.T) {
	t.Parallel()
	err := status.Error(codes.NotFound, "no such pool")
	for name, hidden := range map[string]secrets{"no secrets": nil, "another secret": secretsOf(withSecret("hunter2-hunter2"))} {
		if got := redactError(err, hidden); got != err { //nolint:errorlint // the very same
			t.Errorf("%s: %v", name, got)
		}
	}
	if redactError(nil, secretsOf(withSecret("hunter2-hunter2"))) != nil {
		t.Error("no error became one")
	}
}

func TestDetailsAreDroppedWithSecrets(t *testing.T) {
	t.Parallel()
	s, err := status.New(codes.Internal, "no login").WithDetails(wrapperspb.String("hunter2-hunter2"))
	if err != nil {
		t.Fatal(err)
	}
	got := status.Convert(redactError(s.Err(), secretsOf(withSecret("hunter2-hunter2"))))
	if len(got.Details()) != 0 || got.Code() != codes.Internal || got.Message() != "no login" {
		t.Errorf("status %v with details %v, want the same without details", got, got.Details())
	}
}

// Encoded requirements reach the driver and the log.
func TestEncodedRequirements(t *testing.T) {
	t.Parallel()
	requirement := &csi.TopologyRequirement{Requisite: []*csi.Topology{{Segments: map[string]string{"zone": "z-17"}}}}
	bytes, err := proto.Marshal(requirement)
	if err != nil {
		t.Fatal(err)
	}
	encoded := &csi.TopologyRequirement{}
	encoded.ProtoReflect().SetUnknown(bytes)

	path := socketFile(t)
	fake := newFake("d")
	received := make(chan *csi.TopologyRequirement, 1)
	fake.create = func(_ context.Context, req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
		received <- req.GetAccessibilityRequirements()
		return &csi.CreateVolumeResponse{}, nil
	}
	fake.listen(t, path)
	ctx, log := withLogs(t)
	d := connect(t, ctx, Config{Address: path, Timeout: time.Minute})
	if _, err := d.CreateVolume(ctx, &csi.CreateVolumeRequest{Name: "v", AccessibilityRequirements: encoded}); err != nil {
		t.Fatal(err)
	}
	if got := <-received; !proto.Equal(requirement, got) {
		t.Errorf("the driver got %v, want %v", got, requirement)
	}
	if got := log.lines("z-17"); len(got) != 1 {
		t.Errorf("%d lines with the segment, want that of the request:\n%s", len(got), log.text())
	}
}

func TestInterceptGetsNoSecrets(t *testing.T) {
	t.Parallel()
	const password = "hunter2-hunter2"
	path, fake := socketFile(t), newFake("d")
	fake.delete = func(context.Context, *csi.DeleteVolumeRequest) error {
		return status.Error(codes.Internal, "no login with "+password)
	}
	fake.listen(t, path)
	seen := map[string]error{}
	d := connect(t, t.Context(), Config{Address: path, Timeout: time.Minute, Intercept: func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoker grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		err := invoker(ctx, method, req, reply, cc, opts...)
		seen[method] = err
		return err
	}})
	err := d.DeleteVolume(t.Context(), &csi.DeleteVolumeRequest{VolumeId: "id-1", Secrets: map[string]string{"password": password}})
	if got := seen["/csi.v1.Controller/DeleteVolume"]; err == nil || !errors.Is(got, err) || strings.Contains(got.Error(), password) {
		t.Errorf("the interceptor saw %v, the caller %v, want the same without the secret", got, err)
	}
}

// withSecret returns a request with one secret.
func withSecret(value string) *csi.CreateVolumeRequest {
	return &csi.CreateVolumeRequest{Secrets: map[string]string{"key": value}}
}

func marshal(t *testing.T, value any) string {
	t.Helper()
	text, err := json.Marshal(value)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// Secrets are also removed where they are escaped or encoded.
func TestRedactEncodedSecrets(t *testing.T) {
	t.Parallel()
	const pem = "-----BEGIN PRIVATE KEY-----\nMIIEvQIBADANBgkq\nhkiG9w0BAQEFAASC\n-----END PRIVATE KEY-----\n"
	values := map[string]string{
		"a password":                  "hunter2-hunter2",
		"a password with a backslash": `dom\nick\hunter2-hunter2`,
		"a password with a quote":     `hun"ter2<&>'hun"ter2`,
		"a password with a percent":   `100%41 "safe" hunter2`,
		"a password beyond ASCII":     "pässwörd-\u2028-\U0001f600-\x01hunter2",
		"a key with lines":            pem,
		"a key with other line ends":  strings.ReplaceAll(pem, "\n", "\r\n"),
		"a JSON file":                 marshal(t, map[string]any{"type": "x", "keys": []string{pem}, "n": 1}),
	}
	writers := map[string]func(secret string) string{
		"as it is":           func(s string) string { return s },
		"trimmed":            strings.TrimSpace,
		"quoted":             strconv.Quote,
		"quoted in ASCII":    strconv.QuoteToASCII,
		"quoted in a quote":  func(s string) string { return strconv.Quote("cause: " + strconv.Quote(s)) },
		"JSON":               func(s string) string { return marshal(t, map[string]string{"secret": s}) },
		"JSON in a quote":    func(s string) string { return strconv.Quote(marshal(t, []string{s})) },
		"a query":            func(s string) string { return "https://x/?key=" + url.QueryEscape(s) + "&a=b" },
		"a path":             func(s string) string { return "https://x/" + url.PathEscape(s) + "/y" },
		"a query in a quote": func(s string) string { return strconv.Quote("/?a=b c&key=" + url.QueryEscape(s)) },
		"base64":             func(s string) string { return base64.StdEncoding.EncodeToString([]byte(s)) },
		"base64 in a header": func(s string) string { return "Basic " + base64.StdEncoding.EncodeToString([]byte("admin:"+s)) },
		"base64 for URLs":    func(s string) string { return base64.RawURLEncoding.EncodeToString([]byte("me:" + s)) },
		"a line of it":       func(s string) string { lines := linesOf(s); return lines[len(lines)/2] },
		"lines in one":       func(s string) string { return strings.Join(linesOf(s), " ") },
		"a struct of Go":     func(s string) string { return fmt.Sprintf("%#v", struct{ Key string }{s}) },
		"a protobuf in text": func(s string) string { return withSecret(s).String() },
		"an answer in the log": func(s string) string {
			reply := &csi.CreateVolumeResponse{Volume: &csi.Volume{VolumeId: "v", VolumeContext: map[string]string{"echo": strconv.Quote(s)}}}
			return formatForLog(reply, secretsOf(withSecret(s)))
		},
	}
	for name, value := range values {
		for form, write := range writers {
			text := write(value)
			if value != strings.TrimSpace(value) && form == "base64" {
				text = write(strings.TrimSpace(value))
			}
			got := redactError(status.Error(codes.InvalidArgument, "before "+text+" after"), secretsOf(withSecret(value))).Error()
			for _, trace := range []string{"hunter2", "ter2", "MIIEvQIBADANBgkq", "hkiG9w0BAQEFAASC", base64.RawStdEncoding.EncodeToString([]byte("hunter2-hun"))} {
				if strings.Contains(got, trace) {
					t.Errorf("%s, %s: %s", name, form, got)
				}
			}
			if !strings.Contains(got, stripped) || !strings.HasPrefix(got, "rpc error: code = InvalidArgument desc = before ") || !strings.HasSuffix(got, " after") {
				t.Errorf("%s, %s: %s, want what stands around the secret", name, form, got)
			}
		}
	}
}

func TestRedactStringsInJSON(t *testing.T) {
	t.Parallel()
	hidden := secretsOf(withSecret(`{"private_key":"-----BEGIN-----\nMIIEvQIBADANBgkq\n-----END-----\n","type":"account"}`))
	if got, want := hidden.redact("an account with MIIEvQIBADANBgkq is no use"), "an account with ***stripped*** is no use"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestRedactOtherTexts(t *testing.T) {
	t.Parallel()
	hidden := secretsOf(&csi.DeleteVolumeRequest{Secrets: map[string]string{"a": "hunter2-hunter2", "b": "no", "c": "l1\nl2\nlines"}})
	for _, text := range []string{"", "no", `\`, `\x`, `\u12`, `\ud83d\u`, `\777`, `\U00110000`, "%", "%4", "%zz", "100% +1", `C:\new\x41\101`, "l1 l2 lines"} {
		if got := hidden.redact(text); got != text {
			t.Errorf("%q became %q", text, got)
		}
	}
}

// Overlapping secrets are replaced together.
func TestRedactOverlap(t *testing.T) {
	t.Parallel()
	hidden := secretsOf(&csi.DeleteVolumeRequest{Secrets: map[string]string{"a": "pass", "b": "password", "c": "wordpass"}})
	for text, want := range map[string]string{
		"try password and pass": "try ***stripped*** and ***stripped***",
		"try passwordpass":      "try ***stripped***",
	} {
		if got := hidden.redact(text); got != want {
			t.Errorf("%q became %q, want %q", text, got, want)
		}
	}
	if got := secretsOf(&csi.ProbeRequest{}); got != nil {
		t.Errorf("secrets of a request that has none: %q", got)
	}
}

func FuzzRedact(f *testing.F) {
	f.Add("hunter2-hunter2", "text")
	f.Add(`a"b\c%41+d`, `\n%25+`)
	f.Add("0%00+0", "%0") // The broken escape takes the first character of the URL-encoded secret.
	f.Add("face to/face+1", "100%")
	f.Fuzz(func(t *testing.T, secret, around string) {
		hidden := secretsOf(withSecret(secret))
		if len(hidden) == 0 {
			return
		}
		secret = strings.TrimSpace(secret)
		for _, text := range []string{secret, strconv.Quote(secret), marshal(t, []string{strings.ToValidUTF8(secret, "")}), url.QueryEscape(secret), url.PathEscape(secret)} {
			if text != secret && strings.ToValidUTF8(secret, "") != secret {
				continue
			}
			if got := hidden.redact(around + text + around); !strings.Contains(got, stripped) {
				t.Errorf("%q is shown in %q", secret, got)
			}
		}
	})
}
