<!-- The transport of udp.xml. Set the bind address with jgroups.bind_addr or RGROUPS_BIND_ADDR.
     The default matches JGroups' file, so that rgroups and JGroups members on a host connect. -->
<config xmlns="urn:org:jgroups">
    <UDP bind_addr="${jgroups.bind_addr,RGROUPS_BIND_ADDR:match-interface:eth2,match-interface:eth0,site_local,loopback}"
         mcast_port="${jgroups.udp.mcast_port:45588}"
         bundler.max_size="${jgroups.bundler.max_size:64K}"/>
</config>
