// The main file of hosting/, which runs an application (a ledger) beside a node. It implements the port of
// daemon/node/hosting.ts. Only a node whose config names an application loads this folder.
//
//   contract/   what an application must implement
//   process/    starts the application's process, and talks to it
//   execution/  feeds it the decided blocks, signs its states, and keeps snapshots; begin at app-service.ts
//   api/        answers users, and submits the application's own transactions

import type { Hosting, HostingParts } from '../daemon/node/hosting.ts';
import { findTransaction, proveOutcomes } from './api/outcomes.ts';
import * as routes from './api/routes.ts';
import { StatementStream } from './api/statement-stream.ts';
import { AppSubmitter } from './api/submitter.ts';
import { AppService } from './execution/app-service.ts';
import { AppPeers } from './execution/peers.ts';
import { createAppHost } from './process/create-host.ts';

export function openHosting(parts: HostingParts): Hosting {
  const { config, epochs, gateway } = parts;
  const submitter = new AppSubmitter(parts);
  const app = new AppService({
    ...parts,
    host: createAppHost(config)!, // the node has an application
    peers: new AppPeers(parts.nodes),
    submitter,
    onTimerThrew: () => parts.serviceMeter().onTimerThrew(),
  });

  return {
    admit(transactions, account, options) {
      if (options?.wantsOutcomes) app.subscribeToStatements();
      return app.admit(transactions, account);
    },
    countOutcome: (...args) => app.countOutcome(...args),
    answerQuery: (...args) => app.answerQuery(...args),
    streamStatements: (...args) => new StatementStream(app, ...args),
    proveOutcomes: (awaited) => proveOutcomes(app, awaited),
    findTransaction: async (hash, account) => findTransaction(app, (await gateway).tracker, hash, account),
    routes: {
      queryAnswer: (exchange) => routes.serveAppQuery(app, exchange),
      certifiedAnswer: (exchange) => routes.serveProof(app, exchange, epochs),
      list: (exchange) => routes.serveList(app, exchange, epochs),
      fate: (exchange) => routes.serveFate(app, exchange, epochs),
      outcomes: (exchange) => routes.serveOutcomes(app, exchange, epochs),
      results: async (exchange) => routes.serveResults(app, exchange, (await gateway).tracker),
      statement: (exchange) => routes.serveStatement(app, exchange, epochs),
    },
    health: app,
    scrub: () => app.scrub(),
    drain: () => submitter.drain(),
    close: () => app.close(),
  };
}
