// Replaces http.ts in a browser, which looks up names itself.

export const fetchFromNode = (url: string, request: RequestInit): Promise<Response> =>
  fetch(url, { ...request, redirect: 'error' });
