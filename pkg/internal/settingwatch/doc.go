// Package settingwatch records a Warning on each StorageClass and pending claim of the driver that has a mistaken setting.
// It reads only caches, and changes nothing that the other controllers do.
package settingwatch
