// `synod change app`: the commands that draft a change of the application.

import { Command } from 'commander';
import { addSkipCommand } from './skip.ts';
import { addSwitchCommand } from './switch.ts';

export function changeAppCommand() {
  const command = new Command('app')
    .summary('draft an upgrade or an emergency patch of the application')
    .description('Draft a change of the application that executes the blocks.');
  addSwitchCommand(command);
  addSkipCommand(command);
  return command;
}
