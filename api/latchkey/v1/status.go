package latchkeyv1

// The header metadata keys in which a response to Status tells of the member's backups, certificates, peers and users.
// They are absent on etcd, and behind a proxy that drops metadata. All numbers are decimal.
const (
	// BackupInterval is the time between the member's own backups, in milliseconds. It is absent if it writes none.
	BackupInterval = "latchkey-backup-interval"
	// BackupAge is the age of its newest backup, in milliseconds. It is absent if there is none.
	BackupAge = "latchkey-backup-age"
	// CertificateExpiry has a value "use=Unix time in seconds" for each certificate, such as "clients-ca=1893456000".
	CertificateExpiry = "latchkey-certificate-expiry"
	// ConnectedMember has the id of each other member to which it has been connected for a second.
	ConnectedMember = "latchkey-connected-member"
	// LargestAccount has a value "user bytes watches leases refusals" for each of the accounts that hold most, the largest first.
	// The user is escaped as in a URL's query. Only root gets it.
	LargestAccount = "latchkey-largest-account"
)
