// Prints the messages of the topic "sent". After an outage it continues behind the last one.
import { Agent } from "../../clients/node/src/index.js"; // "latchkey" after npm install

const agent = new Agent({ url: process.env.AGENT });
for await (const message of agent.subscribe("sent", { earliest: true, maxAge: 3_600_000 })) {
  console.log(message.value);
}
