package layout

// OutboxRoot is the prefix of the receipts and homes of all SQL outboxes.
const OutboxRoot = "outbox/"

// OutboxReceipt returns the key that lists the rows last relayed from a database to a queue or topic. Both parts were
// escaped by names.Join.
func OutboxReceipt(destination, source string) string { return OutboxRoot + destination + "/" + source }

// OutboxHome returns the key that ties the rows of a receipt to this cluster, and to one of the copies of their database.
func OutboxHome(receipt string) string { return receipt + "/home" }
