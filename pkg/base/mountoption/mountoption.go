// Package mountoption finds passwords in mount options, so that they stay out of Leases and logs.
package mountoption

import (
	"slices"
	"strings"
)

// passwordKeys are the endings of the keys whose value is taken for a password.
var passwordKeys = []string{"pass", "passwd", "password", "password2", "secret", "token"}

// Cut splits an entry of mountOptions after the first key of a password, such as "password=". All the
// rest counts as the password, because a password can contain commas. Without such a key, Cut
// returns option, "", false.
func Cut(option string) (beginning, password string, found bool) {
	for i := range len(option) {
		if option[i] == '=' && endsInPasswordKey(option[:i]) {
			return option[:i+1], option[i+1:], true
		}
	}
	return option, "", false
}

func endsInPasswordKey(text string) bool {
	return slices.ContainsFunc(passwordKeys, func(key string) bool {
		return strings.EqualFold(text[max(0, len(text)-len(key)):], key)
	})
}

// WithoutPasswords returns the options with only the beginning of each entry that has a password.
func WithoutPasswords(options []string) []string {
	return replace(options, func(_, beginning string) string { return beginning })
}

// WithPasswords returns the options with each shortened entry replaced by the entry of current that
// has the same beginning. Equal entries are paired in order, and one without a partner stays short.
// An entry that still has its password stays too, because a driver may refuse a repeat that differs.
func WithPasswords(options, current []string) []string {
	var used []int
	return replace(options, func(option, beginning string) string {
		if option != beginning {
			return option
		}
		for i, candidate := range current {
			if strings.HasPrefix(candidate, beginning) && !slices.Contains(used, i) {
				used = append(used, i)
				return candidate
			}
		}
		return option
	})
}

// replace applies change to each entry that has the key of a password. It doesn't modify options,
// and copies them only if there is such an entry.
func replace(options []string, change func(option, beginning string) string) []string {
	result := options
	for i, option := range options {
		if beginning, _, found := Cut(option); found {
			result = slices.Clone(result)
			result[i] = change(option, beginning)
		}
	}
	return result
}
