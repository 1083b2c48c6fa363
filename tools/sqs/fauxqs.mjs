// Starts fauxqs on the loopback port that the first argument names. Its own command listens on all addresses and logs each request.
import { buildApp } from "fauxqs";

await buildApp({ logger: false }).listen({ host: "127.0.0.1", port: Number(process.argv[2]) });
