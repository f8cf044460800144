package text

import (
	"strings"
	"unicode/utf8"
)

// MaxEventBytes is the longest event message that the Kubernetes API conventions allow.
const MaxEventBytes = 1024

const ellipsis = "..."

// Cut returns s as valid UTF-8 of at most limit bytes. Each run of invalid bytes becomes U+FFFD.
//
// If s is too long, its middle is replaced with "...", because an error message begins with what
// failed and ends with the cause. If limit leaves no room for those dots, the result is empty. A
// result that differs from s shares no memory with it.
func Cut(s string, limit int) string {
	if len(s) <= limit {
		// Replacing invalid bytes can make s longer, so check its length again.
		if s = toValidUTF8(s); len(s) <= limit {
			return s
		}
	}
	if limit < len(ellipsis) {
		return ""
	}

	headBytes := (limit - len(ellipsis)) / 2
	tailBytes := limit - len(ellipsis) - headBytes
	// Each end is cut twice: before it is made valid, because s may be very long, and afterwards,
	// because replacing invalid bytes can make it longer.
	return head(toValidUTF8(head(s, headBytes)), headBytes) + ellipsis + tail(toValidUTF8(tail(s, tailBytes)), tailBytes)
}

func toValidUTF8(s string) string { return strings.ToValidUTF8(s, string(utf8.RuneError)) }

// head returns the whole runes within the first n bytes of s.
func head(s string, n int) string {
	if len(s) <= n {
		return s
	}
	for n > 0 && !utf8.RuneStart(s[n]) {
		n--
	}
	return s[:n]
}

// tail returns the whole runes within the last n bytes of s.
func tail(s string, n int) string {
	start := max(0, len(s)-n)
	for start < len(s) && !utf8.RuneStart(s[start]) {
		start++
	}
	return s[start:]
}
