// `npm run docs`: writes the generated files.

import { writeFileSync } from 'node:fs';
import { projectPath } from '../../daemon/process/project-files.ts';
import { pages } from './pages.ts';

for (const [path, generate] of Object.entries(pages)) writeFileSync(projectPath(path), await generate());
