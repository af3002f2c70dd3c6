<!-- The transport of tcp.xml. Set the bind address with jgroups.bind_addr or RGROUPS_BIND_ADDR.
     Nagle's algorithm is disabled because messages are already bundled into packets. -->
<config xmlns="urn:org:jgroups">
    <TCP bind_port="${jgroups.bind_port:7800}"
         sock_conn_timeout="300ms"
         tcp_nodelay="${tcp-nodelay:true}"
         bundler.max_size="${jgroups.bundler.max_size:64K}"/>
</config>
